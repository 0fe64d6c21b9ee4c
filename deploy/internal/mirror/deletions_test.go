package mirror

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestCreatedKeysAreGuardedAfterAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &run{keys: map[string]entry{}, created: map[string]time.Time{}}
		r.at.Time = time.Now()
		var deletions []*change
		for i := range 12 {
			put := &change{key: fmt.Sprint(i), hash: 1}
			r.noteCreations([]*change{put})
			r.keys[put.key] = entry{hash: put.hash}
			deletions = append(deletions, &change{key: put.key})
		}
		for _, want := range []int{0, 12} {
			time.Sleep(59 * time.Minute)
			lost, lasts := r.countOldLosses(deletions), r.hasLastingKeys()
			r.forgetCreations()
			if lost != want || lasts != (want > 0) || len(r.created) != 12-want {
				t.Errorf("%d keys count (lasting: %v), and %d are noted, want %d to count", lost, lasts, len(r.created), want)
			}
		}
	})
}
