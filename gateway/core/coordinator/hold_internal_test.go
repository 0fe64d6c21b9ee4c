package coordinator

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTheWaitForTheNextHold(t *testing.T) {
	const length = 100 * time.Millisecond
	for name, tc := range map[string]struct {
		length            time.Duration
		lists             int // that have shared the hold
		isExempt, isRetry bool
		want              time.Duration // from the end of the hold, give or take the beat
	}{
		"one list":             {length: length, lists: 1, want: (holdSpacing - 1) * length},
		"lists share the hold": {length: length, lists: 3, want: (holdSpacing - 1) * length},
		"a long hold":          {length: 5 * length, lists: 1, want: maxHoldWait},
		"the list's next hold": {length: length, lists: 1, isRetry: true, want: length},
		"under an intent":      {length: length, lists: 1, isExempt: true, want: length},
	} {
		synctest.Test(t, func(t *testing.T) {
			var pace holdPace
			began := time.Now()
			time.Sleep(tc.length)
			for range tc.lists {
				pace.note("app/", began, tc.length, tc.isExempt)
			}
			at := pace.next([]string{"app/"}, time.Now(), tc.isRetry)
			if wait := time.Until(at); (wait-tc.want).Abs() > maxHoldPeriod || !at.Equal(at.Truncate(maxHoldPeriod)) {
				t.Errorf("%s: the next hold is in %v, at %v, want about %v and a round time", name, wait, at, tc.want)
			}
		})
	}
}
