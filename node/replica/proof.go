package replica

import (
	"errors"
	"slices"
	"sync"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

// This file has the node's part in a stale read from the last replica: see coordinator/staleness.go.

// proofs has, for each slot, a time before which this node has all acknowledged writes. They are kept in memory only,
// since a node can't know what has happened to its disk between two runs.
type proofs struct {
	mu   sync.Mutex                // guards asOf
	asOf [hashring.Slots]time.Time // zero for a slot without a proof
}

// NoteProof notes that this node has every write of a slot that was acknowledged before asOf.
func (r *Replica) NoteProof(slot int, asOf time.Time) {
	r.proofs.mu.Lock()
	defer r.proofs.mu.Unlock()
	if asOf.After(r.proofs.asOf[slot]) {
		r.proofs.asOf[slot] = asOf
	}
}

// proofsFor answers wire.ListOptions.Proofs. The slots of one round of anti-entropy share a wire.Proof.
func (r *Replica) proofsFor(req *wire.Request, st *standing) (all []wire.Proof) {
	if r.DiskFull() { // the node may have refused writes for hours, while it passed its checks
		return nil
	}
	first, end := 0, hashring.Slots
	if req.List.OneKey {
		first = hashring.SlotOf(req.Key)
		end = first + 1
	}
	r.proofs.mu.Lock()
	defer r.proofs.mu.Unlock()
	places := map[time.Time]int{}
	for slot := first; slot < end; slot++ {
		asOf := r.proofs.asOf[slot]
		if s := st.states[slot]; asOf.IsZero() || s == nil || s.InSync == nil {
			continue
		}
		i, known := places[asOf]
		if !known {
			i, places[asOf] = len(all), len(all)
			all = append(all, wire.Proof{Age: time.Since(asOf)})
		}
		all[i].Slots = append(all[i].Slots, slot)
	}
	return all
}

// oneKey is names for wire.ListOptions.OneKey.
func (r *Replica) oneKey(p *wire.SlotReport, req *listQuery, _ *standing) error {
	if record.IsDecisionKey(req.Key) { // no list has these
		return nil
	}
	rec, err := r.Stored(req.Key, true)
	rec = req.resolve(req.Key, rec, r.opt.Now())
	switch {
	case errors.Is(err, store.ErrCorrupt):
		p.Records = []record.Record{unusable(req.Key)}
	case err != nil:
		return err
	case !isNone(rec):
		p.Records = []record.Record{r.withoutPassedBallot(rec)}
	}
	return nil
}

// holdsFor returns those of a node's holds that concern a request.
func holdsFor(req *wire.Request, holds []wire.SlotHold) []wire.SlotHold {
	if !req.List.OneKey {
		return holds
	}
	slot := hashring.SlotOf(req.Key)
	if i := slices.IndexFunc(holds, func(h wire.SlotHold) bool { return h.Slot == slot }); i >= 0 {
		return holds[i : i+1]
	}
	return nil
}
