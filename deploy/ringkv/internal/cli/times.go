package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"ringkv/gateway/formats/timespec"
	"ringkv/hashring/protocol/record"
)

// This file parses the times that users give to ringkv, and formats those that it prints.

// TimeFlag defines a flag for a point in time. The version is zero if the flag is not given.
func TimeFlag(flags *Flags, name, about string) *record.Version {
	at := new(record.Version)
	flags.Func(name, about+" this `time`: 14:05 (today), 1h or 2d (ago), 2026-12-24T14:05 with or "+
		"without a zone, date(1) output, Unix seconds, or a version", func(text string) (err error) {
		local, unknown := timespec.LocalZone()
		if *at, err = ParseTime(text, time.Now(), local); errors.Is(err, timespec.ErrNoZone) {
			return fmt.Errorf("%w: correct it, or write the date and the zone, as in %s", unknown,
				time.Now().Format(time.RFC3339))
		}
		return err
	})
	return at
}

// ParseTime parses a version, a duration before now, or a time in one of the forms of package
// timespec. local is the user's time zone, nil if it isn't known.
func ParseTime(text string, now time.Time, local *time.Location) (record.Version, error) {
	text = strings.TrimSpace(text)
	if v, err := record.ParseVersion(text); err == nil {
		return v, nil
	}
	if ago, err := timespec.ParseDuration(text); err == nil && text != "0" {
		if strings.HasSuffix(text, "d") { // the same time of day, even if the clocks have changed since
			return record.At(now.AddDate(0, 0, -int(ago/timespec.Day))), nil
		}
		return record.At(now.Add(-ago.Abs())), nil
	}
	t, err := timespec.Parse(text, now, local)
	// 14.05 and 1405 are meant as times of today, and not as Unix seconds.
	small := err == nil && t.Year() <= 2000 && strings.Trim(text, "0123456789.") == ""
	if small || errors.Is(err, timespec.ErrSyntax) {
		err = fmt.Errorf("want a time such as 14:05, 1h or %s", now.Format(time.RFC3339))
	}
	return record.At(t), err
}

// MaxClockDifference is how far the cluster's clock may differ from this machine's without a warning.
const MaxClockDifference = time.Minute

// TimeWithZone formats a time that the user has given, so that they can check how it was
// understood.
func TimeWithZone(v record.Version) string {
	return v.Moment().Local().Format(time.DateTime + " MST")
}
