package timespec

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// LocalZone returns the time zone that date(1) uses. time.Local is UTC, without an error, if TZ is
// a POSIX rule such as CET-1CEST, or names a zone that this machine doesn't have.
func LocalZone() (*time.Location, error) {
	tz := strings.TrimPrefix(os.Getenv("TZ"), ":")
	if tz == "" {
		return time.Local, nil
	}
	if zone, err := time.LoadLocation(tz); err == nil {
		return zone, nil
	}
	data := ruleFile(tz)
	if strings.HasPrefix(tz, "/") {
		data, _ = os.ReadFile(tz) // an unreadable file fails to load below
	}
	zone, err := time.LoadLocationFromTZData(tz, data)
	if err != nil || time.Now().In(zone).Format("MST") == "?" {
		return nil, fmt.Errorf("TZ=%s is no time zone that this machine knows", tz)
	}
	return zone, nil
}

// ruleFile returns a zone file (RFC 8536) that has nothing but a POSIX rule, since package time
// evaluates rules only there. If the rule isn't valid, the zone's name is "?".
func ruleFile(rule string) []byte {
	part := "TZif2" + strings.Repeat("\x00", 15+4*4) + // no indicators, leap seconds or transitions
		"\x00\x00\x00\x01" + "\x00\x00\x00\x02" + // one type, and two bytes of names
		"\x00\x00\x00\x00\x00\x00" + "?\x00"
	return []byte(part + part + "\n" + rule + "\n")
}
