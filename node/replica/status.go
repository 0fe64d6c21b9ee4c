package replica

import (
	"context"
	"crypto/sha256"
	"encoding/binary"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
)

// This file is how nodes tell each other the status of many slots at once. That takes 35 bytes a slot, and two replicas
// usually have the same. So the asker sends a digest of its own status, and gets the other's only if that differs.

// AskSharedStatus returns another node's status of at least those slots in which both nodes are replicas and in sync.
func (r *Replica) AskSharedStatus(ctx context.Context, identity string) (*wire.SlotReport, error) {
	own := r.slotStatuses(identity)
	resp, err := r.Ask(ctx, identity, &wire.Request{Op: wire.OpStatus, After: r.self, Digest: statusDigest(own)})
	if err != nil {
		return nil, err
	}
	if resp.Report.Same { // as the status that was sent, whatever this node has stored since
		return &wire.SlotReport{Node: identity, Slots: own}, nil
	}
	return resp.Report, nil
}

// status answers wire.OpStatus. It promises nothing.
func (r *Replica) status(req *wire.Request) wire.Response {
	p := &wire.SlotReport{Node: r.self, Slots: r.slotStatuses(req.After)}
	if req.Digest != 0 && req.Digest == statusDigest(p.Slots) {
		p.Same, p.Slots = true, nil
	}
	return wire.Response{Status: wire.OK, Report: p}
}

// slotStatuses returns the status of all slots that this node was ever in sync with. Given another node's identity, it
// returns only those in which this node is in sync now, and both are replicas.
func (r *Replica) slotStatuses(sharedWith string) []wire.SlotStatus {
	all := make([]wire.SlotStatus, 0, len(r.standing().held))
	for slot := range hashring.Slots {
		s := r.State(slot)
		if s == nil || s.InSync == nil {
			continue
		}
		if sharedWith == "" || (s.Ready() && s.Promised.Has(r.self) && s.Promised.Has(sharedWith)) {
			all = append(all, wire.SlotStatus{Slot: slot, InSync: s.InSync.Epoch, Current: s.Ready(),
				Watermark: s.Watermark, Digest: r.store.Digest(slot)})
		}
	}
	return all
}

// statusDigest must cover every field: proofs for stale reads and tombstone collection rely on it.
func statusDigest(all []wire.SlotStatus) uint64 {
	h := sha256.New()
	var buf []byte
	for _, s := range all {
		buf = append(buf[:0], 0)
		if s.Current {
			buf[0] = 1
		}
		for _, n := range [...]uint64{uint64(s.Slot), s.InSync, s.Watermark.HLC, s.Watermark.Writer, s.Digest} {
			buf = binary.BigEndian.AppendUint64(buf, n)
		}
		h.Write(buf)
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}
