package replica

import (
	"cmp"
	"errors"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

// This file answers the requests with wire.SnapshotOptions. snapshotpage.go makes the pages.

const (
	// maxDigestedKeys is the size up to which a folder gets digests of its own. Those of the store cost no walk, but they are
	// more, and differ between nodes while any other folder is written.
	maxDigestedKeys = 1024
	// maxJudgedKeys bounds the records that a node reads to find out whether they are unsettled. Further ones count as that.
	maxJudgedKeys = 4096
)

var (
	snapshotIsGone   = wire.Response{Status: wire.Rejected, Detail: "has no snapshot for this list any more"}
	tooManySnapshots = wire.Response{Status: wire.Overloaded, Detail: "keeps too many snapshots of lists"}
)

// reserveSnapshot makes room for the snapshot that an OpList asks for, if any. It has to precede each wait, such as that of
// a hold, or a close might overtake the request.
func (r *Replica) reserveSnapshot(req *wire.Request) (hasRoom bool) {
	o := req.List.Snapshot
	takesOne := o != nil && o.Step == wire.TakeSnapshot && req.List.Since != (wire.Cursor{})
	return !takesOne || r.snapshots.reserve(o)
}

// startSnapshotStep answers an OpList with wire.ListOptions.Snapshot.
func (r *Replica) startSnapshotStep(req *wire.Request, respond func(wire.Response)) {
	switch o := req.List.Snapshot; o.Step {
	case wire.TakeSnapshot:
		r.startList(req, respond)
	case wire.KeepSnapshot:
		r.snapshots.find(o)
		respond(yes)
	case wire.CloseSnapshot:
		r.snapshots.close(o.List)
		respond(yes)
	default:
		r.startDecidedList(req, respond)
	}
}

// serveSnapshotStep does the steps that may take some time.
func (r *Replica) serveSnapshotStep(req *wire.Request) wire.Response {
	answer, err := r.snapshotAnswer(req)
	switch {
	case errors.Is(err, store.ErrSnapshotEnded):
		return snapshotIsGone
	case err != nil:
		return unreadable(err)
	}
	return answer
}

func (r *Replica) snapshotAnswer(req *wire.Request) (wire.Response, error) {
	o := req.List.Snapshot
	if o.Step == wire.TakeSnapshot {
		return r.listBy(r.takeSnapshot, req)
	}
	s := r.snapshots.find(o)
	if s == nil {
		return wire.Response{}, store.ErrSnapshotEnded
	}
	if req.List.OneKey {
		rec, err := r.recordInSnapshot(s.query(req, nil))
		return wire.Response{Status: wire.OK, Record: rec}, err
	}
	var err error
	q, report := s.query(req, &o.Slots), &wire.SlotReport{Node: r.self}
	if o.Step == wire.CompareSnapshot {
		err = r.names(report, q, r.standing())
	} else {
		report.Snapshot, err = r.snapshotPage(q)
	}
	return wire.Response{Status: wire.OK, Report: report}, err
}

// query returns a listQuery that reads some slots of the snapshot, or all if slots is nil.
func (s *listSnapshot) query(req *wire.Request, slots *hashring.SlotSet) *listQuery {
	return &listQuery{Request: req, deleted: slices.Clone(s.deleted), from: slotsOfSnapshot{s.Snapshot, slots}}
}

// slotsOfSnapshot is the keySource of some slots of a snapshot.
type slotsOfSnapshot struct {
	store.Snapshot
	slots *hashring.SlotSet // nil for all
}

// List implements keySource.
func (s slotsOfSnapshot) List(prefix, after string, fn func(store.Listed) bool) error {
	if s.slots == nil || s.slots.Len() == hashring.Slots {
		return s.Snapshot.List(prefix, after, nil, fn)
	}
	if s.slots.IsEmpty() { // an empty asof.Slots stands for all
		return nil
	}
	var selected asof.Slots
	for slot := range s.slots.All() {
		selected.Add(slot)
	}
	return s.Snapshot.List(prefix, after, &selected, fn)
}

// takeSnapshot fills the answer to wire.TakeSnapshot. It reads the feed after it has taken the snapshot, so a slot that it
// doesn't report as changed is in the snapshot as it has been since the cursor.
func (r *Replica) takeSnapshot(p *wire.SlotReport, q *listQuery, _ *standing) error {
	o := q.List.Snapshot
	if q.List.Since == (wire.Cursor{}) {
		return nil
	}
	taken, err := r.store.Snapshot(q.Key)
	if err != nil {
		return err
	}
	s := &listSnapshot{Snapshot: taken, pass: o.Pass, deleted: q.deleted}
	changed, next := r.feeds.Since(q.Key, q.List.Since)
	if next == (wire.Cursor{}) || !r.snapshots.put(o.List, s) {
		taken.Close()
		return nil
	}
	p.Snapshot = new(wire.SnapshotReport)
	for _, key := range changed {
		if !record.Hidden(q.Key, key) {
			p.Snapshot.Changed.Add(hashring.SlotOf(key))
		}
	}
	q = s.query(q.Request, nil)
	return cmp.Or(r.addDigests(p.Snapshot, s, q), r.addUnsettled(p.Snapshot, s, q))
}

func (r *Replica) addDigests(report *wire.SnapshotReport, s *listSnapshot, q *listQuery) error {
	ofFolder, walked := map[int]uint64{}, 0
	err := s.List(q.Key, "", nil, func(k store.Listed) bool {
		if !k.Damaged && !record.Hidden(q.Key, k.Key) {
			ofFolder[k.Slot] += store.Fingerprint(k.Key, k.Version, k.Deleted)
		}
		walked++
		return walked <= maxDigestedKeys
	})
	digestOf := s.Digest
	if walked <= maxDigestedKeys {
		digestOf = func(slot int) uint64 { return ofFolder[slot] }
	}
	for slot := range hashring.Slots {
		if digest := digestOf(slot); digest != 0 {
			report.Occupied.Add(slot)
			report.Digests = append(report.Digests, digest)
		}
	}
	return err
}

func (r *Replica) addUnsettled(report *wire.SnapshotReport, s *listSnapshot, q *listQuery) error {
	var doubtful []store.Listed
	err := s.Unsettled(func(k store.Listed) bool {
		switch {
		case record.Hidden(q.Key, k.Key) || q.apply(&k) != nil:
		case k.Damaged || len(doubtful) == maxJudgedKeys:
			report.Unsettled.Add(k.Slot)
		default:
			k.SkipValue = true
			doubtful = append(doubtful, k)
		}
		return true
	})
	s.Read(doubtful, func(i int, rec record.Record, failed error) bool {
		k := &doubtful[i]
		rec = r.withoutPassedBallot(q.resolve(k.Key, r.reserved.Actual(rec), r.opt.Now()))
		if failed != nil || rec.Ballot.After(rec.Version) || !rec.Pending().IsZero() {
			report.Unsettled.Add(k.Slot)
		}
		return true
	})
	return err
}

// recordInSnapshot returns the whole record of the key q.Key. It is zero if the snapshot has none.
func (r *Replica) recordInSnapshot(q *listQuery) (found record.Record, err error) {
	var keys []store.Listed
	listErr := q.from.List(q.Key, "", func(k store.Listed) bool {
		if k.Key == q.Key && !k.Version.IsZero() {
			keys = append(keys, k)
		}
		return false
	})
	if len(keys) > 0 && keys[0].Damaged && !q.List.Snapshot.Merged.IsEmpty() { // a quorum of the others has the key
		return found, listErr
	}
	q.from.Read(keys, func(_ int, rec record.Record, failed error) bool {
		found, err = q.resolve(q.Key, rec, r.opt.Now()), failed
		return true
	})
	found.Ballot = record.Version{}
	return found, cmp.Or(listErr, err)
}
