package mover

import (
	"context"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/record"
)

// This file decides which of Consul's keys a finisher may delete. Indexes show most writes in Consul, but not all, so each
// value is also compared with ringkv's:
//
//	Consul's key                                     is
//	was written there after the adoption             written: it stays, unless the operator includes it
//	has ringkv's value                               deleted
//	has another value, and may have been written     written
//	has another value, since ringkv's has changed    outdated: it is named, and deleted

// outdatedCopies are the old copies of keys that ringkv has changed or deleted since their adoption.
type outdatedCopies struct {
	Outdated      []string `json:"outdated,omitempty"` // at most maxNames keys
	OutdatedCount int      `json:"outdated_count,omitempty"`
}

func (o *outdatedCopies) add(key string) {
	o.OutdatedCount++
	if o.OutdatedCount <= maxNames {
		o.Outdated = append(o.Outdated, key)
	}
}

// A survey is what the adopted folders have in Consul.
type survey struct {
	finishResult
	// newest has the highest ModifyIndex in each of the listed folders. A key with a higher one was written afterwards.
	newest map[string]uint64
}

// survey lists the adopted folders in Consul, and judges their keys. It returns an error if Consul wouldn't delete some key.
func (f *finisher) survey(ctx context.Context) (survey, error) {
	s := survey{newest: map[string]uint64{}}
	mem := f.Router.Values().Open()
	defer mem.Close()
	values := kv.NewFetcher(f.Store, consistent, mem)
	var batch []*consul.KVPair
	valueBytes := 0
	flush := func() error {
		err := f.judge(ctx, values, batch, &s.finishResult)
		batch, valueBytes = nil, 0
		return err
	}
	for _, folder := range f.adoptedFolders() {
		err := eachInConsul(ctx, f.agent, folder, func(p *consul.KVPair) error {
			s.newest[folder] = max(s.newest[folder], p.ModifyIndex)
			switch {
			case ownership.Reserved.Contain(p.Key):
				return nil
			case !f.wasCopied(p.Key):
				s.Stays++
				return nil
			case f.view.IsLostWrite(p):
				f.addWritten(&s.finishResult, p)
			default:
				batch, valueBytes = append(batch, p), valueBytes+len(p.Value)
			}
			err := f.checkWritable(ctx, record.Record{Key: p.Key, Deleted: true})
			if err == nil && (len(batch) == BatchKeys || valueBytes >= batchValueBytes) {
				err = flush()
			}
			return err
		})
		if err != nil {
			return s, err
		}
	}
	err := flush()
	return s, err
}

// judge compares some of Consul's keys with ringkv's, and counts them in res.
func (f *finisher) judge(ctx context.Context, values *kv.Fetcher, inConsul []*consul.KVPair, res *finishResult) error {
	keys := make([]coordinator.Listed, len(inConsul))
	for i, p := range inConsul {
		keys[i].Key = p.Key
	}
	for fetched, err := range values.Batches(ctx, keys) {
		if err != nil {
			return err
		}
		for i, k := range fetched {
			switch p := inConsul[i]; {
			case k.Record.Exists() && haveSameValue(p, k.Record):
				res.Deletes++
			case f.mayBeWritten(p, k.Record):
				f.addWritten(res, p)
			default:
				res.Deletes++
				res.outdatedCopies.add(p.Key)
			}
		}
		inConsul = inConsul[len(fetched):]
	}
	return nil
}

// mayBeWritten reports whether a client may have written p in Consul, although that is no lost write by its index. ringkv
// has another value of the key, or none.
func (f *finisher) mayBeWritten(p *consul.KVPair, inRingkv *record.Record) bool {
	adoptedAt := f.view.EntryOf(p.Key).ConsulIndex
	// The end of a session has changed the lock last. Its holder may have written a value before.
	isFreedLockWithValue := p.ModifyIndex > adoptedAt && len(p.Value) > 0
	// An adoption writes the mover key at its end. If that has a lower index, Consul was set up anew.
	hasOtherIndexes := f.fence < adoptedAt
	isUnchangedInRingkv := inRingkv.Exists() && inRingkv.Known().IsCopy()
	return isFreedLockWithValue || hasOtherIndexes || isUnchangedInRingkv
}

// addWritten counts a key that was written in Consul: as a deletion if the operator has included it.
func (f *finisher) addWritten(res *finishResult, p *consul.KVPair) {
	if p.ModifyIndex <= f.includeWritten {
		res.Deletes++
		return
	}
	res.lostWrites.add(p.Key)
	res.WrittenIndex = max(res.WrittenIndex, p.ModifyIndex)
}

// wasCopied reports whether an adoption has copied what Consul had of a key, and ringkv has served the key since. It
// asks the current view about pins, which can begin or end at any time.
func (f *finisher) wasCopied(key string) bool {
	entry, current := f.view.EntryOf(key), f.Current()
	return entry.IsAdopted() && !entry.NoCopy && !current.IsPinned(key) && !current.LeftInConsul(key)
}
