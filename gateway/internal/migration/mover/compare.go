package mover

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/record"
	"ringkv/gateway/room"
)

// This file compares a folder in both stores. It holds only one batch of keys and values in memory at a time.

// A batch of writes ends at the first of these limits. The names of its keys have to fit into one value in Consul,
// where the mover records which writes are in flight.
const (
	BatchKeys       = 1000
	batchKeyBytes   = 48 << 10
	batchValueBytes = 4 << 20
)

// pass compares the folder in both stores once, and calls write with batches of the changes that make the new store
// equal to the old one. If write is nil, it only counts the changes, and checks that those of an adoption fit. It returns
// an error if some key can't move.
func (m *mover) pass(ctx context.Context, write func(context.Context, []record.Record) error) (
	res result, err error,
) {
	var batch []record.Record
	keyBytes, valueBytes, need := 0, 0, room.Need{}
	flush := func() (err error) {
		if len(batch) > 0 && write != nil {
			err = write(ctx, batch)
		}
		batch, keyBytes, valueBytes = nil, 0, 0
		return err
	}
	m.consulIndex, m.locks.terraformInfoKey = 0, ""
	for _, folder := range ownership.Outermost(m.movingFolders()) {
		err := m.eachKey(ctx, folder, func(inConsul *consul.KVPair, inRingkv *record.Record) error {
			changeFor := m.changeForRingkv
			if m.isRelease() {
				changeFor = m.changeForConsul
			}
			change, err := changeFor(ctx, inConsul, inRingkv, &res)
			if err == nil && change != nil && inRingkv != nil {
				err = m.checkReplaced(*inRingkv, *change)
			}
			if change == nil || err != nil {
				return m.obstacle(err)
			} else if change.Holder() != "" && write != nil && !m.finalPass {
				return nil // only the final pass writes held locks
			}
			if m.isAdoption() && inRingkv != nil && losesValue(*inRingkv, *change) && m.view.MayBeStray(*inRingkv) {
				res.strays.add([]string{inRingkv.Key}, 1)
			}
			if change.Deleted {
				res.Deletes++
			} else {
				res.Copies++
			}
			if m.isAdoption() && write == nil {
				addNeed(need, inRingkv, change)
			}
			batch = append(batch, *change)
			keyBytes, valueBytes = keyBytes+len(change.Key), valueBytes+len(change.Value)
			if len(batch) == BatchKeys || keyBytes >= batchKeyBytes || valueBytes >= batchValueBytes {
				return flush()
			}
			return nil
		})
		if err != nil {
			return result{}, err
		}
	}
	m.hasCompared = true
	if err := m.checkRoom(ctx, need); err != nil {
		return result{}, err
	}
	if err = cmp.Or(flush(), m.checkPinsElsewhere(ctx)); err == nil && (write == nil || m.finalPass) {
		err = cmp.Or(m.checkLocksLeftInRingkv(ctx), m.checkDelays(ctx, slices.Sorted(maps.Keys(m.locks.mayBeDelayed))))
	}
	return res, err
}

// haveSameValue reports whether both stores have a key, with equal values and flags.
func haveSameValue(inConsul *consul.KVPair, inRingkv *record.Record) bool {
	return inConsul != nil && inRingkv != nil &&
		inRingkv.SameConsulValue(record.Record{Value: inConsul.Value, Flags: inConsul.Flags})
}

// changeForRingkv returns what an adoption has to write for one key, or nil if nothing. One store may lack the key.
func (m *mover) changeForRingkv(ctx context.Context, source *consul.KVPair, old *record.Record, res *result) (
	*record.Record, error,
) {
	if old != nil {
		m.noteVersion(old.Version)
	}
	if source == nil {
		return &record.Record{Key: old.Key, Deleted: true}, nil
	}
	res.Keys++
	if err := cmp.Or(m.checkForRingkv(source), m.checkTerraform(source.Key, source.Session)); err != nil {
		return nil, err
	}
	lock, err := m.lockFor(ctx, source)
	if err != nil {
		return nil, err
	}
	rec := &record.Record{Key: source.Key, Flags: source.Flags, Value: source.Value, Lock: lock}
	if haveSameValue(source, old) && old.Expires == 0 && old.Holder() == rec.Holder() &&
		old.LockIndex() == rec.LockIndex() && !old.Delayed(m.Router.Now()) {
		return nil, nil
	}
	return rec, nil
}

// changeForConsul returns what a release has to write for one key, or nil if nothing. One store may lack the key.
func (m *mover) changeForConsul(ctx context.Context, old *consul.KVPair, source *record.Record, res *result) (
	*record.Record, error,
) {
	same := haveSameValue(old, source)
	if old != nil && !same {
		res.addIfLost(m.view, old)
		if m.view.MayHideWrite(old) {
			res.endedLocks.add(old.Key)
		}
		if err := m.checkLeftBehind(old, &res.replacedInConsul); err != nil {
			return nil, err
		}
	}
	if err := m.checkLockLeftInConsul(old, source); err != nil {
		return nil, err
	}
	if source == nil {
		deletion := &record.Record{Key: old.Key, Deleted: true}
		return deletion, cmp.Or(m.checkOldHolder(ctx, deletion, old), m.checkWritable(ctx, *deletion))
	}
	res.Keys++
	m.noteVersion(source.Known())
	if m.finalPass && !source.Known().IsCopy() {
		m.unmarked = append(m.unmarked, source.Known())
	}
	if m.finalPass && source.Holder() != "" {
		m.locks.moved |= ownership.FilterInRingkv(*source)
	}
	oldHolder := ""
	if old != nil {
		oldHolder = old.Session
	}
	if err := m.checkForConsul(ctx, source, old); err != nil || same && oldHolder == source.Holder() {
		return nil, err
	}
	rec := &record.Record{Key: source.Key, Flags: source.Flags, Value: source.Value}
	if oldHolder != "" || source.Holder() != "" {
		// A non-nil Lock makes opsFor replace the key's lock holder in Consul with the holder in ringkv, or with none.
		rec.Lock = &record.Lock{Session: source.Holder()}
	}
	return rec, m.checkWritable(ctx, *rec)
}

// noteVersion raises m.newest, the time of the folder's newest record in ringkv, to the time of version.
func (m *mover) noteVersion(version record.Version) {
	if t := version.Moment(); t.After(m.newest) {
		m.newest = t
	}
}

// checkForRingkv refuses a key of Consul that ringkv can't store.
func (m *mover) checkForRingkv(p *consul.KVPair) error {
	switch maxValue := m.Router.Values().MaxValue; {
	case len(p.Key) > httpapi.MaxKey:
		return refuseKey("the key %s has %d bytes, and ringkv takes %d: rename it, or delete it",
			p.Key, len(p.Key), httpapi.MaxKey)
	case strings.ContainsRune(p.Key, utf8.RuneError): // Consul's JSON has this rune in place of each invalid byte
		return refuseKey("the key %s is not valid UTF-8: rename it, or delete it", p.Key)
	case int64(len(p.Value)) > maxValue:
		return refuseKey("the value of %s has %d bytes: raise -max-value, which is %d",
			p.Key, len(p.Value), maxValue)
	}
	return nil
}

// checkForConsul refuses a key of ringkv that Consul can't store. old is Consul's old copy of the key, or nil.
func (m *mover) checkForConsul(ctx context.Context, rec *record.Record, old *consul.KVPair) error {
	if err := cmp.Or(m.checkOldHolder(ctx, rec, old), m.checkTerraform(rec.Key, rec.Holder())); err != nil {
		return err
	}
	switch {
	case rec.Delayed(m.Router.Now()):
		return refuseKey("the lock %s has lost its session, and Consul wouldn't keep its lock delay: "+
			"start again after %s", rec.Key, time.UnixMilli(rec.Lock.Until+999).UTC().Format(time.RFC3339))
	case rec.Expires != 0:
		return refuseKey("the key %s has a ttl, and keys in Consul don't expire: write it without one, "+
			"or delete it", rec.Key)
	}
	fits, err := m.fitsConsul(ctx, len(rec.Value))
	if err == nil && !fits {
		return refuseKey("the value of %s has %d bytes, which is more than Consul takes: make it smaller, or raise "+
			"limits.kv_max_value_size, which is 512 KB by default", rec.Key, len(rec.Value))
	}
	return err
}

// eachKey lists a folder in both stores, and calls do for each key that the move concerns, in order. If one store lacks
// the key, its argument is nil.
func (m *mover) eachKey(ctx context.Context, folder string,
	do func(inConsul *consul.KVPair, inRingkv *record.Record) error) error {
	list, err := m.agent.List(ctx, folder, url.Values{"recurse": {""}, "consistent": {""}})
	if err != nil {
		return err
	}
	defer list.Close()
	if list.IsFiltered() {
		return httpapi.Forbidden.WithDetail("the token can't read all keys of this folder in Consul, and " +
			"the others would be left behind: use a token that can")
	}
	m.consulIndex = max(m.consulIndex, list.Index())
	if m.isAdoption() && m.consulIndex >= consulkv.FirstIndex {
		return errIndexTooHigh
	}
	var inConsul *consul.KVPair // the next of Consul's keys; nil at the end of its list
	advance := func() error {
		for {
			next := new(consul.KVPair)
			if more, err := list.Next(next); !more {
				inConsul = nil
				return err
			}
			if m.moves(next.Key) && !m.Current().IsPinned(next.Key) {
				inConsul = next
				return nil
			}
		}
	}
	// onlyInConsul calls do for Consul's remaining keys that sort before the given key, which are those that ringkv
	// lacks. If before is empty, it does so for all remaining keys.
	onlyInConsul := func(before string) (err error) {
		for err == nil && inConsul != nil && (before == "" || inConsul.Key < before) {
			if err = do(inConsul, nil); err == nil {
				err = advance()
			}
		}
		return err
	}
	if err := advance(); err != nil {
		return err
	}
	mem := m.Router.Values().Open()
	defer mem.Close()
	values := kv.NewFetcher(m.Store, consistent, mem)
	for keys, err := range m.Scan(ctx, m.view, folder, m.moves, coordinator.ReadOptions{Values: true}) {
		if err == nil && !m.finalPass { // clients wait during that pass, and earlier ones have seen the keys
			err = m.authorize(ctx, coordinator.Keys(keys))
		}
		if err != nil {
			return err
		}
		for inRingkv, err := range values.Records(ctx, keys) {
			if err == nil {
				err = onlyInConsul(inRingkv.Key)
			}
			if err == nil && (inConsul == nil || inConsul.Key != inRingkv.Key) {
				err = do(nil, inRingkv)
			} else if err == nil {
				if err = do(inConsul, inRingkv); err == nil {
					err = advance()
				}
			}
			if err != nil {
				return err
			}
		}
	}
	return onlyInConsul("")
}

var errIndexTooHigh = refuse("Consul's index has passed 2^32, so its indexes can't be told from ringkv's, " +
	"and waiting clients could miss changes: stop the writers, and copy the keys with ringkv import")
