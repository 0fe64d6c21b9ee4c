package replica

import (
	"slices"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/node/store"
)

// This file serves the gateways that follow keys and folders: see packages watches and feeds.

// Watch implements wire.Watcher.
func (r *Replica) Watch(req *wire.Request, tell func()) (forget func()) {
	return r.watches.Add(req, tell)
}

// changes answers an OpList that has a cursor, with the present records of the keys that were
// stored since.
func (r *Replica) changes(req *wire.Request) wire.Response {
	before := r.standing()
	p := &wire.SlotReport{Node: r.self}
	keys, next := r.feeds.Since(req.Key, req.List.Since)
	keys = slices.DeleteFunc(keys, record.IsDecisionKey) // no list shows them
	slices.Sort(keys)
	keys = slices.Compact(keys)
	size := 0
	for _, key := range keys {
		size += recordBytes + len(key)
	}
	if len(keys) > req.Limit || size > listBytes {
		return wire.Response{Status: wire.OK, Report: p}
	}
	for _, key := range keys {
		h, _ := r.store.Head(key)
		whole := size < listBytes &&
			r.sendsValue(req, before.view, &store.Listed{Key: key, Slot: hashring.SlotOf(key), Head: h})
		rec, err := r.Stored(key, whole)
		if size += len(rec.Type) + len(rec.Value); size > listBytes {
			rec.Value = nil
		}
		// A record that is gone by now, or not yet stored, has a ballot and no version. The gateway
		// can conclude nothing from that, and reads the key.
		named := record.Record{Key: key, Ballot: wire.NotStored}
		if err := replace(&named, r.withoutPassedBallot(rec), err); err != nil {
			return unreadable(err)
		}
		p.Records = append(p.Records, named)
	}
	now := before
	if len(keys) > 0 {
		now = r.standing()
	}
	p.Cursor, p.Epoch = next, now.epoch
	p.Same = now == before && now.knows(req.Generation) && len(now.others) == 0
	return wire.Response{Status: wire.OK, Report: p}
}
