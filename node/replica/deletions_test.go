package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestADeletionCoversItsKeysWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ds deletions
		want := func(when, key string, covered bool) {
			t.Helper()
			if ds.covers(key) != covered {
				t.Errorf("%s, covers(%q) = %v", when, key, !covered)
			}
		}
		ds.announce(1, "f/")
		want("during a deletion", "f/a", true)
		want("during a deletion", "f", false)
		ds.end(1)
		want("after its end", "f/a", false)

		ds.announce(2, "")
		want("during a deletion of all keys", "f", true)
		want("during a deletion of all keys", record.FoldersKey, false) // no deletion removes it, and writes are fenced by it
		time.Sleep(wire.DeletionLease)
		want("after its lease", "f", false)

		time.Sleep(3 * wire.DeletionLease)
		if ds.covers("f"); ds.count.Load() != 0 {
			t.Error("reads go on taking the mutex after all deletions have ended")
		}
	})
}
