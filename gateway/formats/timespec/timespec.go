// Package timespec parses the times that people give to `ringkv` and to the history routes. A time
// means what date(1) takes it for, or is refused. Versions are left to the callers, and so is the
// meaning of a duration, which ParseDuration reads.
//
// Start reading at Parse.
package timespec

import (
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

const maxLength = 64 // longer input is refused unparsed

var (
	unixForm = regexp.MustCompile(`^@?(\d+)(?:\.(\d{1,9}))?$`)
	// clockForm finds the time of day, and an offset and a zone's name after it.
	clockForm = regexp.MustCompile(`(?:^|[ T])(\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[AP]M\b)?)` +
		`(?: ?([+-]\d\d(?::?\d\d)?))?(?: ?([A-Z]+|[+-]\d+))?( .*)?$`)

	clockLayouts = []string{"15:04:05", "15:04", "3:04:05PM", "3:04PM"}
	// dateLayouts are those of ISO 8601, systemd, date(1) in English locales, and mail and HTTP.
	dateLayouts = []string{time.DateOnly, "Mon 2006-01-02", "Mon Jan 2 2006", "Mon 2 Jan 2006",
		"Mon, 2 Jan 2006"}
)

// Parse reads Unix seconds, a date, a time of today, or both, with or without a zone:
//
//	1798121100    2026-12-24T15:05+0100    14:05 UTC    Thu Dec 24 15:05:00 CET 2026
//
// local is the user's time zone, nil if that isn't known.
func Parse(text string, now time.Time, local *time.Location) (time.Time, error) {
	if len(text) > maxLength {
		return time.Time{}, ErrSyntax
	}
	text = strings.ToUpper(strings.Join(strings.Fields(text), " "))
	if m := unixForm.FindStringSubmatch(text); m != nil {
		return parseUnix(m[1], m[2])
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
	case !isClock || !isDate && !today:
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

func parseFirst(layouts []string, text string) (time.Time, bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

func parseUnix(whole, fraction string) (time.Time, error) {
	if len(whole) >= len("1000000000000") {
		return time.Time{}, errors.New("this is no time in Unix seconds. If it is in milliseconds " +
			"or a smaller unit, put a dot behind the first ten digits")
	}
	seconds, _ := strconv.ParseInt(whole, 10, 64) // both parts are short digit strings
	ns, _ := strconv.ParseInt((fraction + "000000000")[:9], 10, 64)
	return time.Unix(seconds, ns), nil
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
