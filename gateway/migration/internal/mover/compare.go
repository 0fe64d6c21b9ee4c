package mover

import (
	"cmp"
	"context"
	"strings"
	"time"
	"unicode/utf8"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file decides what a pass has to write for one key, and whether that key can move.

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
	if (m.finalPass || m.tracker != nil) && !source.Known().IsCopy() {
		m.newMarks = append(m.newMarks, ownership.MarkOf(source.Known()))
	}
	if m.finalPass && source.Holder() != "" {
		m.locks.moved |= ownership.FilterInRingkv(*source)
	}
	oldHolder := ""
	if old != nil {
		oldHolder = old.Session
	}
	if err := m.checkForConsul(ctx, source, old); err != nil || (same && oldHolder == source.Holder()) {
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
