package migration_test

import (
	"testing"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// withOldCopy returns a gateway after a release, which has left app/k with the same value in both stores.
func (w *world) withOldCopy() *gateway {
	w.inConsul("value", "app/k")
	g := w.gateway("app/")
	g.ok(adoptApp)
	g.releaseKeepingCopies()
	return g
}

func (g *gateway) deleteOldCopy(key string) error {
	return g.Owned().DeleteOldCopy(g.t.Context(), key)
}

func TestOnlyAnOldCopyIsDeleted(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.withOldCopy()
		w.inRingkv("value", "own/k")
		if err := w.gateway("").deleteOldCopy("app/k"); err == nil || !w.nodes.Held("app/k").Exists() {
			t.Errorf("a gateway without the flag has deleted the old copy: %v", err)
		}
		for key, stays := range map[string]bool{"app/k": false, "own/k": true} {
			if err := g.deleteOldCopy(key); err != nil || w.nodes.Held(key).Exists() != stays {
				t.Errorf("DeleteOldCopy(%s) = %v, and leaves %+v", key, err, w.nodes.Held(key))
			}
		}
		if err := g.deleteOldCopy("app/typo"); err != nil || !w.nodes.Held("app/typo").Version.IsZero() {
			t.Errorf("for a key that ringkv never had, DeleteOldCopy = %v, and leaves %+v", err, w.nodes.Held("app/typo"))
		}
		g.ok(adoptApp)
		if err := g.deleteOldCopy("app/k"); err != nil {
			t.Error(err)
		}
		g.wantValue("app/k", "value")
	})
}

func TestNoOldCopyIsDeletedDuringAnAdoption(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.withOldCopy()
		paused := g.beforeStep(switchStep)
		adoption := g.startUntil(paused, adoptApp)
		if err := g.deleteOldCopy("app/k"); err == nil || httpapi.ProblemOf(err).Outcome != httpapi.Conflict {
			t.Errorf("DeleteOldCopy = %v", err)
		}
		paused.resume()
		adoption.want(200)
		g.wantValue("app/k", "value")
	})
}

// The deletion pauses after a check of the owner, and a whole adoption overtakes it.
func TestALateDeletionOfAnOldCopySparesTheAdoptedKey(t *testing.T) {
	for _, event := range []string{"got app/k", "got " + record.FoldersKey} {
		inWorld(t, func(w *world) {
			mover, g := w.withOldCopy(), w.lazyGateway("app/")
			g.wantValue("app/k", "value")
			first, result := g.trap("got app/k", 0), make(chan error)
			w.calls.Go(func() { result <- g.deleteOldCopy("app/k") })
			<-first.reached
			paused := first
			if event != first.event { // the check within the transaction
				paused = g.trap(event, 0)
				first.resume()
				<-paused.reached
			}
			mover.ok(adoptApp)
			paused.resume()
			<-result // the deletion may fail
			mover.wantValue("app/k", "value")
		})
	}
}
