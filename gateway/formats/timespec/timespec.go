// Package timespec parses the times that people give to `ringkv` and to the history routes. A time
// means what date(1) takes it for, or is refused. Versions are left to the callers, and so is the
// meaning of a duration, which ParseDuration reads.
//
// Start reading at Parse.
package timespec

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Parse returns these errors without advice, since the right advice depends on the caller.
var (
	ErrSyntax = errors.New("this is no time")
	ErrNoZone = errors.New("this time depends on the local time zone")
)

const maxLength = 80 // longer input is refused unparsed

var (
	unixForm = regexp.MustCompile(`^@?(\d+)(?:\.(\d{1,9}))?$`)
	// compactDate and compactTime have no separators, as in the names of backups. Their digits are no plausible Unix time.
	compactDate = regexp.MustCompile(`^(20\d\d)(\d\d)(\d\d)($|[ T])`)
	compactTime = regexp.MustCompile(`^(20\d\d)(\d\d)(\d\d)[ T_]?(\d\d)(\d\d)(\d\d(?:[.,]\d+)?)?($|[ Z+-].*)`)
	// yearBeforeOffset finds the end of a date of git log.
	yearBeforeOffset = regexp.MustCompile(`(:\d\d) (\d{4}) ([+-]\d{4})$`)
	// zoneName finds the name of an IANA time zone at the end, also in the brackets of RFC 9557.
	zoneName = regexp.MustCompile(`[ \[]([A-Za-z]+(?:/[\w+-]+){1,2})\]?$`)
	// clockForm finds the time of day, and an offset and a zone's name after it.
	clockForm = regexp.MustCompile(`(?:^|[ T])(\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[AP]M\b)?)` +
		`(?: ?([+-]\d\d(?::?\d\d)?))?(?: ?([A-Z]+|[+-]\d+))?( .*)?$`)

	clockLayouts = []string{"15:04:05", "15:04", "3:04:05PM", "3:04PM"}
	// dateLayouts are those of ISO 8601, systemd, date(1) in English locales, mail and HTTP, and Go's logs.
	dateLayouts = []string{time.DateOnly, "Mon 2006-01-02", "Mon Jan 2 2006", "Mon 2 Jan 2006",
		"Mon, 2 Jan 2006", "2006/01/02", "2 Jan 2006", "Jan 2 2006"}
)

// Parse reads Unix seconds, a date, a time of today, or both, with or without a zone:
//
//	1798121100    2026-12-24T15:05+0100    14:05 UTC              Thu Dec 24 15:05:00 CET 2026
//	202612241505  20261224T140500Z         15:05 Europe/Berlin    Thu Dec 24 15:05:00 2026 +0100
//
// local is the user's time zone, nil if that isn't known.
func Parse(text string, now time.Time, local *time.Location) (time.Time, error) {
	if len(text) > maxLength {
		return time.Time{}, ErrSyntax
	}
	text = strings.Join(strings.Fields(text), " ")
	if m := zoneName.FindStringSubmatch(text); m != nil {
		zone, err := time.LoadLocation(m[1])
		if err != nil {
			return time.Time{}, fmt.Errorf("%s is no time zone that this machine knows: check its spelling and case, or "+
				"write an offset such as +01:00", m[1])
		}
		text, local = strings.TrimSpace(strings.TrimSuffix(text, m[0])), zone
	}
	text = normalize(strings.ToUpper(text))
	if m := unixForm.FindStringSubmatch(text); m != nil {
		return parseUnix(m[1], m[2], now)
	}
	date, clock, offset, name := text, "00:00", "", ""
	m := clockForm.FindStringSubmatch(text)
	if m != nil {
		date = strings.TrimSuffix(text, m[0]) + m[4] // the year may come last
		clock, offset, name = strings.ReplaceAll(m[1], " ", ""), m[2], m[3]
	}
	day, isDate := parseFirst(dateLayouts, date)
	ofDay, isClock := parseFirst(clockLayouts, clock)
	today := m != nil && date == ""
	switch {
	case !isClock || (!isDate && !today):
		return time.Time{}, ErrSyntax
	case today && local == nil:
		return time.Time{}, ErrNoZone
	case today:
		day = now.In(local)
	}
	wall := time.Date(day.Year(), day.Month(), day.Day(), ofDay.Hour(), ofDay.Minute(),
		ofDay.Second(), ofDay.Nanosecond(), time.UTC)
	t, err := inZone(wall, offset, name, local)
	if err != nil || !today {
		return t, err
	}
	// Today is that of the named zone. If the time hasn't come there yet, it may still be one of the local day.
	if there := now.In(t.Location()); there.Day() != t.Day() {
		onLocalDay := t
		t = time.Date(there.Year(), there.Month(), there.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(),
			t.Location())
		if t.After(now) && onLocalDay.AddDate(0, 0, 1).Equal(t) {
			t = onLocalDay
		}
	}
	if t.After(now) {
		return time.Time{}, fmt.Errorf("it is %s, so this hasn't come yet. For yesterday's, write %s",
			now.In(t.Location()).Format("15:04 MST"), t.AddDate(0, 0, -1).Format(time.RFC3339))
	}
	return t, nil
}

// normalize adds the separators to a compact date or time, and moves an offset next to the time of day.
func normalize(text string) string {
	if m := compactTime.FindStringSubmatch(text); m != nil {
		return fmt.Sprintf("%s-%s-%sT%s:%s:%s%s", m[1], m[2], m[3], m[4], m[5], cmp.Or(m[6], "00"), m[7])
	}
	text = compactDate.ReplaceAllString(text, "$1-$2-$3$4")
	return yearBeforeOffset.ReplaceAllString(text, "$1 $3 $2")
}

func parseFirst(layouts []string, text string) (time.Time, bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// parseUnix rejects a time that is over a year ahead, since its digits are probably those of a date, as in 2026122415.
func parseUnix(whole, fraction string, now time.Time) (time.Time, error) {
	if len(whole) >= len("1000000000000") {
		return time.Time{}, errors.New("this is no time in Unix seconds. If it is in milliseconds " +
			"or a smaller unit, put a dot behind the first ten digits")
	}
	seconds, _ := strconv.ParseInt(whole, 10, 64) // both parts are short digit strings
	ns, _ := strconv.ParseInt((fraction + "000000000")[:9], 10, 64)
	t := time.Unix(seconds, ns)
	if t.After(now.AddDate(1, 0, 0)) {
		return time.Time{}, fmt.Errorf("as Unix seconds, this is in the year %d. Write a date such as %s", t.UTC().Year(),
			now.UTC().Format(time.RFC3339))
	}
	return t, nil
}

// inZone returns the moment at which the clocks of a zone show wall, which is given as UTC.
func inZone(wall time.Time, offset, name string, local *time.Location) (time.Time, error) {
	switch {
	case offset != "": // a zone name after an offset is redundant
		zone, ok := parseFirst([]string{"-07:00", "-0700", "-07"}, offset)
		if !ok || name == "AM" || name == "PM" {
			return time.Time{}, ErrSyntax
		}
		_, east := zone.Zone()
		return wall.Add(-time.Duration(east) * time.Second).In(time.FixedZone("", east)), nil
	case name == "Z" || name == "UTC" || name == "GMT":
		return wall, nil
	case name != "" && name[0] < 'A': // an offset with too many or too few digits
		return time.Time{}, ErrSyntax
	case local == nil:
		return time.Time{}, ErrNoZone
	}
	found := moments(wall, local)
	if name != "" { // an abbreviation such as CST is ambiguous, so it must be the local one
		found = slices.DeleteFunc(found, func(t time.Time) bool {
			return !strings.EqualFold(t.Format("MST"), name)
		})
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return time.Time{}, fmt.Errorf("this time comes twice, since clocks go back: write %s or %s",
			found[0].Format(time.RFC3339Nano), found[1].Format(time.RFC3339Nano))
	case name != "":
		return time.Time{}, fmt.Errorf("%s isn't the local time zone at that time: write UTC, or an "+
			"offset such as +01:00", name)
	}
	return time.Time{}, errors.New("this time doesn't exist, since clocks go forward: add UTC, or " +
		"an offset such as +01:00")
}

// moments returns all moments at which the clocks of a zone show wall, the earliest first.
func moments(wall time.Time, zone *time.Location) (found []time.Time) {
	for _, days := range []int{-1, 0, 1} {
		_, east := wall.AddDate(0, 0, days).In(zone).Zone()
		t := wall.Add(-time.Duration(east) * time.Second).In(zone)
		if _, then := t.Zone(); then == east && !slices.ContainsFunc(found, t.Equal) {
			found = append(found, t)
		}
	}
	return found
}
