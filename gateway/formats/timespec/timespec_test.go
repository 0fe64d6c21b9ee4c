package timespec

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the machine may have no zone files
)

const berlin = "CET-1CEST,M3.5.0,M10.5.0/3"

var now = time.Date(2026, 12, 24, 14, 30, 0, 0, time.UTC)

func zoneOf(t testing.TB, tz string) *time.Location {
	t.Setenv("TZ", tz)
	zone, err := LocalZone()
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// check compares with a time in UTC, or with a part of the error.
func check(t *testing.T, text string, local *time.Location, want string) {
	t.Helper()
	at, err := Parse(text, now, local)
	if got := at.UTC().Format(time.RFC3339Nano); (err == nil && got != want) ||
		(err != nil && !strings.Contains(err.Error(), want)) {
		t.Errorf("%q in %v means %s (%v), want %s", text, local, got, err, want)
	}
}

func TestTimesThatMeanTheSameEverywhere(t *testing.T) {
	for _, local := range []*time.Location{nil, zoneOf(t, berlin)} {
		for _, text := range []string{
			"2026-12-24T14:05:00Z", "2026-12-24t14:05z", "2026-12-24 14:05:00 UTC",
			" 2026-12-24  14:05 utc\n",
			"2026-12-24T15:05:00+0100", "2026-12-24T15:05+01", "2026-12-24 08:35:00-05:30",
			"2026-12-24T15:05:00,000000000+01:00", "2026-12-24 15:05:00 +0100 CET",
			"2026-12-24 11:05:00 -0300 -03", "Thu Dec 24 14:05:00 UTC 2026", "Thu Dec 24 11:05:00 -03 2026",
			"Thu Dec 24 02:05:00 PM UTC 2026", "Thu 24 Dec 2026 02:05:00 PM UTC",
			"Thu 24 Dec 14:05:00 GMT 2026",
			"Thu, 24 Dec 2026 15:05:00 +0100", "Thu 2026-12-24 14:05:00 UTC", "1798121100", "@1798121100.0",
			"20261224T140500Z", "20261224t1405z", "20261224T150500+0100", "20261224 14:05 UTC", "20261224140500Z",
			"Thu Dec 24 15:05:00 2026 +0100", "2026/12/24 14:05:00 UTC", "24 Dec 2026 14:05 GMT",
		} {
			check(t, text, local, "2026-12-24T14:05:00Z")
		}
		for _, text := range []string{"", "T", "yesterday", "25:00", "2026-02-30T14:05Z",
			"12/11/2026 14:05",
			"2026-12-24 14:05 UTC+1", "2026-12-24 14:05 UTC +01:00", "2026-12-24 14:05+1",
			"2026-12-24+14:05",
			"2026-12-24 14:05 +01 PM", "2026-12-24 14:05 01:00", "14:05 2", "-1798121100", "202613241405",
		} {
			check(t, text, local, ErrSyntax.Error())
		}
		check(t, "1798121100000", local, "milliseconds")
		check(t, "2026122414", local, "in the year 2034")
		check(t, "2612241405", local, "in the year 2052")
		check(t, "20261224140", local, "in the year 2612")
		check(t, "1798207500", local, "2026-12-25T14:05:00Z")
	}
}

func TestLocalTimes(t *testing.T) {
	local := zoneOf(t, berlin)
	for text, want := range map[string]string{
		"15:05":                        "2026-12-24T14:05:00Z",
		"202612241505":                 "2026-12-24T14:05:00Z",
		"20261224150500":               "2026-12-24T14:05:00Z",
		"20260701":                     "2026-06-30T22:00:00Z",
		"3:05pm":                       "2026-12-24T14:05:00Z",
		"14:05 UTC":                    "2026-12-24T14:05:00Z",
		"15:05 CET":                    "2026-12-24T14:05:00Z",
		"Thu Dec 24 15:05:00 CET 2026": "2026-12-24T14:05:00Z",
		"2026-07-01":                   "2026-06-30T22:00:00Z",
		"15:05 UTC":                    "it is 14:30 UTC, so this hasn't come yet",
		"15:05 CEST":                   "CEST isn't the local time zone",
		"09:05 CST":                    "CST isn't the local time zone",
		"2026-10-25 01:59":             "2026-10-24T23:59:00Z",
		"2026-10-25 02:30":             "2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00",
		"2026-10-25 02:30 CEST":        "2026-10-25T00:30:00Z",
		"2026-10-25 02:30 CET":         "2026-10-25T01:30:00Z",
		"2026-10-25 03:00":             "2026-10-25T02:00:00Z",
		"2026-03-29 02:30":             "doesn't exist",
	} {
		check(t, text, local, want)
		check(t, text, nil, ErrNoZone.Error())
	}
	night := time.Date(2026, 10, 25, 0, 45, 0, 0, time.UTC) // between the two
	if _, err := Parse("02:30", night, local); err == nil || !strings.Contains(err.Error(), "twice") {
		t.Errorf("in the night when clocks go back: %v, want a refusal", err)
	}
}

func TestNamedZones(t *testing.T) {
	for _, local := range []*time.Location{nil, time.UTC} {
		for text, want := range map[string]string{
			"2026-12-24 15:05 Europe/Berlin":                  "2026-12-24T14:05:00Z",
			"2026-07-01 15:05 Europe/Berlin":                  "2026-07-01T13:05:00Z",
			"15:05 Europe/Berlin":                             "2026-12-24T14:05:00Z",
			"2026-12-24T15:05+01:00[Europe/Berlin]":           "2026-12-24T14:05:00Z",
			"2026-12-24 11:05 America/Argentina/Buenos_Aires": "2026-12-24T14:05:00Z",
			"2026-10-25 02:30 Europe/Berlin":                  "comes twice",
			"2026-12-24 15:05 Europe/Berln":                   "Europe/Berln is no time zone",
			"2026-12-24 15:05 Europe/../UTC":                  ErrSyntax.Error(),
		} {
			check(t, text, local, want)
		}
	}
}

func TestTodayIsThatOfTheNamedZone(t *testing.T) {
	east := time.FixedZone("", 11*3600) // where it is the 25th already
	check(t, "14:00 UTC", east, "2026-12-24T14:00:00Z")
	check(t, "09:00 -05:00", east, "2026-12-24T14:00:00Z")
	check(t, "15:00 UTC", east, "For yesterday's, write 2026-12-23T15:00:00Z")
	check(t, "01:00 +11:00", time.UTC, "2026-12-24T14:00:00Z")
	check(t, "23:00 +11:00", time.UTC, "2026-12-24T12:00:00Z")
}

func TestLocalZone(t *testing.T) {
	for tz, want := range map[string]string{
		"CET-1CEST": "2026-07-01T10:00:00Z", "UTC+3": "2026-07-01T15:00:00Z",
		"<+0530>-5:30": "2026-07-01T06:30:00Z", ":UTC": "2026-07-01T12:00:00Z",
	} {
		check(t, "2026-07-01 12:00", zoneOf(t, tz), want)
	}
	for _, tz := range []string{"Europe/Berln", "CEST", t.TempDir() + "/none"} {
		t.Setenv("TZ", tz)
		if zone, err := LocalZone(); err == nil {
			t.Errorf("TZ=%s is %v, want an error", tz, zone)
		}
	}
}

// FuzzParse reads back what it has read and written, where nobody knows the local zone.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"3:05pm", "Thu Dec 24 15:05:00 CET 2026",
		"2026-12-24T15:05+0100", "1.5"} {
		f.Add(text)
	}
	local, _ := time.LoadLocationFromTZData("", ruleFile(berlin))
	f.Fuzz(func(t *testing.T, text string) {
		at, err := Parse(text, now, local)
		if err != nil || at.Year() > 9999 {
			return
		}
		const withZone = "2006-01-02 15:04:05.999999999 -0700 MST"
		if again, err := Parse(at.Format(withZone), now, nil); err != nil || !again.Equal(at) {
			t.Fatalf("%q means %v, which reads as %v (%v)", text, at, again, err)
		}
	})
}

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{"7d": 7 * Day, "0d": 0, "90m": 90 * time.Minute,
		"-1h": -time.Hour, "65535d": 65535 * Day} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("ParseDuration(%q) = %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "7", "-7d", "1.5d", "1d12h", "65536d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("ParseDuration(%q) = %v, want an error", text, got)
		}
	}
}
