package main

import (
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/moment"
	"ringkv/gateway/record"
)

// momentFlag adds a flag for a time. The version is zero if nobody gives one.
func momentFlag(flags *flag.FlagSet, name, about string) *record.Version {
	at := new(record.Version)
	flags.Func(name, about+" this `time`: 14:05 (today), 1h (ago), 2026-12-24T14:05, with or "+
		"without a zone, what date prints, Unix seconds, or a version", func(text string) (err error) {
		local, unknown := moment.LocalZone()
		if *at, err = parseMoment(text, time.Now(), local); errors.Is(err, moment.ErrNoZone) {
			return fmt.Errorf("%w: correct it, or write the date and the zone, as in %s", unknown,
				time.Now().Format(time.RFC3339))
		}
		return err
	})
	return at
}

// parseMoment reads a time as people write it. local is their time zone, nil if it isn't known.
func parseMoment(text string, now time.Time, local *time.Location) (record.Version, error) {
	text = strings.TrimSpace(text)
	if v, err := record.ParseVersion(text); err == nil {
		return v, nil
	}
	if n, isDays := strings.CutSuffix(text, "d"); isDays { // as for -history of a node
		if days, err := strconv.ParseUint(n, 10, 16); err == nil {
			return record.At(now.AddDate(0, 0, -int(days))), nil
		}
	}
	if ago, err := time.ParseDuration(text); err == nil && text != "0" {
		return record.At(now.Add(-ago.Abs())), nil
	}
	t, err := moment.Parse(text, now, local)
	// 14.05 and 1405 are meant as times of today, and not as Unix seconds.
	small := err == nil && t.Year() <= 2000 && strings.Trim(text, "0123456789.") == ""
	if small || errors.Is(err, moment.ErrSyntax) {
		err = fmt.Errorf("want a time such as 14:05, 1h or %s", now.Format(time.RFC3339))
	}
	return record.At(t), err
}

// understood returns a time that somebody has named, with its zone, so that they can check it.
func understood(v record.Version) string {
	return v.Moment().Local().Format(moment.Layout)
}

// stamp returns the time of a version, which leads back to it. All stamps have one length.
func stamp(v record.Version) string {
	return v.Moment().Local().Format("2006-01-02T15:04:05.0000000Z07:00")
}

// clock returns a time for people, with the date if it isn't that of today.
func clock(t time.Time) string {
	if t = t.Local(); t.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}
