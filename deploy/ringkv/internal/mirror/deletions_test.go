package mirror

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestCreatedKeysAreGuardedAfterAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &run{young: youngKeys{}}
		var deletions []*change
		for i := range 12 {
			put := &change{key: fmt.Sprint(i), hash: 1}
			r.young.noteCreations([]*change{put})
			deletions = append(deletions, &change{key: put.key, before: put.entry()})
		}
		for _, want := range []int{0, 12} {
			time.Sleep(59 * time.Minute)
			lost := r.countOldLosses(deletions)
			r.young.forgetOld()
			if lost != want || len(r.young) != 12-want {
				t.Errorf("%d keys count, and %d are noted, want %d to count", lost, len(r.young), want)
			}
		}
	})
}
