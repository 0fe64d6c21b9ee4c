package asof

import (
	"testing"
	"time"
)

func TestOnlyTheFirstReplicasBeginAtTheFounding(t *testing.T) {
	noon := time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		since, founded time.Time
		want           bool
	}{
		"a first replica":                       {noon.Add(-2 * Skew), noon, true},
		"a later replica":                       {noon.Add(time.Second), noon, false},
		"a founder whose clock was a day ahead": {noon, noon.Add(24 * time.Hour), false},
		"a cluster without a date":              {noon, time.Time{}, false},
	} {
		if got := BeginsAtFounding(c.since, c.founded, 0); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
