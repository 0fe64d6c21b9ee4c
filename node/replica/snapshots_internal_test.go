package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

type countedSnapshot struct {
	store.Snapshot
	open *int
}

func (s countedSnapshot) Close() { *s.open-- }

// take does what a node does for wire.TakeSnapshot, and reports whether the table has kept the snapshot.
func take(t *snapshotTable, list, pass uint64, open *int) bool {
	isKept := t.reserve(&wire.SnapshotOptions{List: list, Pass: pass}) &&
		t.put(list, &listSnapshot{Snapshot: countedSnapshot{open: open}, pass: pass})
	if isKept {
		*open++
	}
	return isKept
}

func TestALateRequestReplacesNoSnapshot(t *testing.T) {
	table, open := new(snapshotTable), 0
	defer table.closeAll()
	take(table, 1, 1, &open)
	take(table, 1, 3, &open)
	if take(table, 1, 2, &open) || take(table, 1, 3, &open) || open != 1 {
		t.Errorf("%d snapshots are open, want only the first of pass 3", open)
	}
	if table.find(&wire.SnapshotOptions{List: 1, Pass: 3}) == nil || table.find(&wire.SnapshotOptions{List: 1, Pass: 1}) != nil {
		t.Error("the table doesn't find only the snapshot of pass 3")
	}
	table.reserve(&wire.SnapshotOptions{List: 1, Pass: 4})
	table.close(1)
	if table.put(1, &listSnapshot{pass: 4}) || open != 0 {
		t.Errorf("a closed list keeps a snapshot, and %d are open", open)
	}
}

func TestOnlyIdleSnapshotsGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, open := new(snapshotTable), 0
		for list := range uint64(maxSnapshots) {
			take(table, list, 1, &open)
		}
		if take(table, maxSnapshots, 1, &open) {
			t.Error("a snapshot has taken the place of one that is in use")
		}
		time.Sleep(evictIdleAfter)
		inUse := &wire.SnapshotOptions{List: 0, Pass: 1}
		table.find(inUse)
		for list := range uint64(maxSnapshots - 1) {
			if !take(table, maxSnapshots+list, 1, &open) {
				t.Fatal("idle snapshots keep a new list out")
			}
		}
		if table.find(inUse) == nil || open != maxSnapshots {
			t.Errorf("the snapshot in use is gone, or %d are open", open)
		}
		time.Sleep(wire.SnapshotIdleTime)
		synctest.Wait()
		if open != 0 {
			t.Errorf("%d snapshots have outlasted their idle time", open)
		}
	})
}
