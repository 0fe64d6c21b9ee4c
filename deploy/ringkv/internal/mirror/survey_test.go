package mirror

import (
	"testing"

	"ringkv/gateway/formats/checkpoint"
)

// In a folder that is in use, some keys are deleted after the first copy has stored them.
func TestAFewDeletionsDuringTheFirstCopyCauseNoSurvey(t *testing.T) {
	r, b := &run{MaxDelete: 50}, newBatch()
	r.advanceWindow(b) // the copy is still empty
	r.at = checkpoint.Checkpoint{Cluster: "source", Keys: 10_000, Partial: true}
	for lost, want := range map[int]bool{1: false, 2000: true} {
		if got := r.needsSurvey(b, &effect{keys: 2000 - lost, old: guardedKeys{lost: lost}}); got != want {
			t.Errorf("needsSurvey() = %v for a chunk that deletes %d keys, want %v", got, lost, want)
		}
	}
}

func TestAStoppedMirrorCountsNothingIfItMayDeleteAll(t *testing.T) {
	for maxDelete, want := range map[int]bool{50: true, 100: false} {
		r := &run{MaxDelete: maxDelete}
		r.at = checkpoint.Checkpoint{Cluster: "source", Keys: 10_000, DeletionRefused: true, RefusedMaxDelete: 50}
		if got := r.needsSurvey(new(batch), &effect{keys: 2000}); got != want {
			t.Errorf("needsSurvey() = %v with -max-delete %d, want %v", got, maxDelete, want)
		}
	}
}
