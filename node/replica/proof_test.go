package replica_test

import (
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
)

// A node with a full disk refuses new values and still passes its checks, so its proofs may be hours old.
func TestAFullDiskSendsNoProofs(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.NoteProof(hashring.SlotOf("k"), time.Now())
		list := &wire.Request{Op: wire.OpList, Limit: 1, List: wire.ListOptions{Proofs: true}}
		for _, full := range []bool{false, true} {
			st.full.Store(full)
			if proofs := f.want(list, wire.OK).Report.Proofs; (len(proofs) == 0) != full {
				t.Errorf("with a full disk = %v, the proofs are %v", full, proofs)
			}
		}
	})
}
