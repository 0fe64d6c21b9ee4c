package migration_test

import (
	"net/http"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// A transaction whose intents stand only after the last copy has begun would be in that copy in part.
func TestASlowTransactionDoesNotCommitBehindARelease(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		b.ok(adoptApp)
		slow := a.Fence(w.t.Context(), coordinator.Transaction{Keys: []string{"app/a", "app/b"},
			Decide: func(map[string]record.Record) ([]record.Record, error) { return nil, nil }})
		slowDeletion := a.FenceTree(w.t.Context(), "app/", coordinator.TreeDeletion{})
		expect := func(when string, mayCommit bool) {
			t.Helper()
			if _, err := slow.Decide(nil); (err == nil) != mayCommit {
				t.Errorf("%s, the transaction gets %v", when, err)
			}
			if _, err := slowDeletion.Decide(nil); (err == nil) != mayCommit {
				t.Errorf("%s, a recursive delete gets %v", when, err)
			}
		}
		closing, switching := b.beforeStep(drainStep+1), b.beforeStep(switchStep)
		move := b.startUntil(closing, "POST /folders?folder=app/&to=consul")
		expect("while writes drain", true)
		closing.resume()
		<-switching.reached
		expect("during the last copy", false)
		switching.resume()
		move.want(http.StatusOK)
		expect("after the switch", false)
	})
}
