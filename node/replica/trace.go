package replica

import (
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file is the replica's part of package lineage, which explains it.

// link notes that rec is about to be stored under a new version. It has this replica's ballot.
func (b *batch) link(slot int, rec record.Record, parent *lineage.Parent) {
	if rec.Derived {
		b.links = append(b.links, lineage.Event{Key: rec.Key, Version: rec.Version, Parent: parent,
			Stored: true, Accepted: !rec.Ballot.After(rec.Version), Epoch: b.state(slot).Promised.Epoch})
	}
}

// trace answers an OpTrace. Only the committer may call it.
func (r *Replica) trace(req *wire.Request) wire.Response {
	report := new(lineage.Report)
	report.Links, report.Complete = r.lineage.Since(req.Key, req.Ballot, req.ReplicaSet.Epoch)
	s := r.State(slotOf(req))
	own, err := r.storedHead(req.Key)
	report.Floor = record.Later(own.Version, own.Ballot)
	// Up to the write fence, the watermark may have taken the place of a tombstone as a parent.
	report.Complete = report.Complete && err == nil && s != nil && s.Promised.Equal(req.ReplicaSet) &&
		s.Promised.Has(r.self) && req.Ballot.After(s.Fence)
	return wire.Response{Status: wire.OK, Report: &wire.SlotReport{Node: r.self, Lineage: report}}
}
