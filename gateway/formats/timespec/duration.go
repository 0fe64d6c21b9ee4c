package timespec

import (
	"strconv"
	"strings"
	"time"
)

// Day is the unit "d" of ParseDuration.
const Day = 24 * time.Hour

// ParseDuration is time.ParseDuration, but also takes a whole number of days, such as 7d.
func ParseDuration(text string) (time.Duration, error) {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		days, err := strconv.ParseUint(number, 10, 16) // 16 bits of days can't overflow a Duration
		return time.Duration(days) * Day, err
	}
	return time.ParseDuration(text)
}
