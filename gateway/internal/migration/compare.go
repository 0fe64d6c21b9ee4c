package migration

import (
	"bytes"
	"cmp"
	"context"
	"iter"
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
	"ringkv/gateway/record"
)

// This file compares a folder in both stores. It holds only a batch of keys and values at a time.

const (
	// A batch of writes ends at one of these limits. Its keys have to fit into MoverKey.
	batchKeys       = 1000
	batchKeyBytes   = 48 << 10
	batchValueBytes = 4 << 20
	// maxConsulValue is the default of Consul's kv_max_value_size.
	maxConsulValue = 512 << 10
)

// pass compares the folder in both stores, and calls write with batches of the changes that make the
// new store equal to the old one. write may be nil. pass returns an error if some key can't move.
func (v *mover) pass(ctx context.Context, write func(context.Context, []record.Record) error) (
	res result, err error,
) {
	var batch []record.Record
	keyBytes, valueBytes := 0, 0
	flush := func() (err error) {
		if len(batch) > 0 && write != nil {
			err = write(ctx, batch)
		}
		batch, keyBytes, valueBytes = nil, 0, 0
		return err
	}
	v.consulIndex, v.lockInfo = 0, ""
	for _, folder := range outermost(v.parts()) {
		err := v.eachKey(ctx, folder, func(theirs *consul.KVPair, ours *record.Record) error {
			change, err := v.changeFor(ctx, theirs, ours, &res)
			if err == nil && change != nil && ours != nil {
				err = v.checkReplaced(*ours, *change)
			}
			if change == nil || err != nil {
				return v.obstacle(err)
			} else if change.Holder() != "" && write != nil && !v.isLast {
				return nil
			}
			if v.To == inRingkv && ours != nil && loses(*ours, *change) && v.layout.mayBeStray(*ours) {
				res.strays.add([]string{ours.Key}, 1)
			}
			if change.Deleted {
				res.Deletes++
			} else {
				res.Copies++
			}
			batch = append(batch, *change)
			keyBytes, valueBytes = keyBytes+len(change.Key), valueBytes+len(change.Value)
			if len(batch) == batchKeys || keyBytes >= batchKeyBytes || valueBytes >= batchValueBytes {
				return flush()
			}
			return nil
		})
		if err != nil {
			return result{}, err
		}
	}
	v.hasCompared = true
	if err = cmp.Or(flush(), v.checkOthersPins()); err == nil && (write == nil || v.isLast) {
		err = cmp.Or(v.checkLocksLeftInRingkv(ctx), v.checkDelays(ctx, slices.Sorted(maps.Keys(v.mayBeDelayed))))
	}
	return res, err
}

// changeFor returns what to write to the new store for one key, nil if nothing. Either copy may be nil.
func (v *mover) changeFor(ctx context.Context, theirs *consul.KVPair, ours *record.Record, res *result) (
	*record.Record, error,
) {
	same := theirs != nil && ours != nil && theirs.Flags == ours.Flags &&
		bytes.Equal(theirs.Value, ours.Value)
	if v.To == inConsul {
		if theirs != nil && !same {
			res.note(v.layout, theirs)
			if err := v.checkLeftBehind(theirs); err != nil {
				return nil, err
			}
		}
		if err := v.checkLockLeftInConsul(theirs, ours); err != nil {
			return nil, err
		}
		if ours == nil {
			deletion := &record.Record{Key: theirs.Key, Deleted: true}
			return deletion, v.checkOldHolder(ctx, deletion, theirs)
		}
		if v.saw(ours.Known()); v.isLast && !ours.Known().IsCopy() {
			v.unmarked = append(v.unmarked, ours.Known())
		}
		if res.Keys++; v.isLast && ours.Holder() != "" {
			v.movedLocks |= filterOfValue(*ours)
		}
		oldHolder := ""
		if theirs != nil {
			oldHolder = theirs.Session
		}
		if err := v.checkForConsul(ctx, ours, theirs); err != nil || same && oldHolder == ours.Holder() {
			return nil, err
		}
		rec := &record.Record{Key: ours.Key, Flags: ours.Flags, Value: ours.Value}
		if oldHolder != "" || ours.Holder() != "" { // see opsFor
			rec.Lock = &record.Lock{Session: ours.Holder()}
		}
		return rec, checkWritable(*rec)
	}
	if ours != nil {
		v.saw(ours.Version)
	}
	if theirs == nil {
		return &record.Record{Key: ours.Key, Deleted: true}, nil
	}
	res.Keys++
	if err := cmp.Or(v.checkForRingkv(theirs), v.checkTerraform(theirs.Key, theirs.Session)); err != nil {
		return nil, err
	}
	lock, err := v.lockFor(ctx, theirs)
	if err != nil {
		return nil, err
	}
	rec := &record.Record{Key: theirs.Key, Flags: theirs.Flags, Value: theirs.Value, Lock: lock}
	if same && ours.Expires == 0 && ours.Holder() == rec.Holder() && ours.LockIndex() == rec.LockIndex() &&
		!ours.Delayed(v.Router.Now()) {
		return nil, nil
	}
	return rec, nil
}

// saw notes a version that ringkv has of the folder.
func (v *mover) saw(version record.Version) {
	if t := version.Moment(); t.After(v.newest) {
		v.newest = t
	}
}

// refuseKey is refuse for a format that begins by naming a key.
func refuseKey(format, key string, args ...any) error {
	return refuse(format, append([]any{quoted(key, longName)}, args...)...)
}

func (v *mover) checkForRingkv(p *consul.KVPair) error {
	switch most := v.Router.Values().MaxValue; {
	case len(p.Key) > httpapi.MaxKey:
		return refuseKey("the key %s has %d bytes, and ringkv takes %d: rename it, or delete it",
			p.Key, len(p.Key), httpapi.MaxKey)
	case strings.ContainsRune(p.Key, utf8.RuneError): // Consul's JSON has this for each invalid byte
		return refuseKey("the key %s is not valid UTF-8: rename it, or delete it", p.Key)
	case int64(len(p.Value)) > most:
		return refuseKey("the value of %s has %d bytes: raise -max-value, which is %d",
			p.Key, len(p.Value), most)
	}
	return nil
}

func (v *mover) checkForConsul(ctx context.Context, rec *record.Record, old *consul.KVPair) error {
	if err := cmp.Or(v.checkOldHolder(ctx, rec, old), v.checkTerraform(rec.Key, rec.Holder())); err != nil {
		return err
	}
	switch {
	case rec.Delayed(v.Router.Now()):
		return refuseKey("the lock %s has lost its session, and Consul wouldn't keep its lock delay: "+
			"start again after %s", rec.Key, time.UnixMilli(rec.Lock.Until+999).UTC().Format(time.RFC3339))
	case rec.Expires != 0:
		return refuseKey("the key %s has a ttl, and keys in Consul don't expire: write it without one, "+
			"or delete it", rec.Key)
	}
	fits, err := v.fitsConsul(ctx, len(rec.Value))
	if err == nil && !fits {
		return refuseKey("the value of %s has %d bytes, which is more than Consul takes: make it smaller, or raise "+
			"limits.kv_max_value_size, which is 512 KB by default", rec.Key, len(rec.Value))
	}
	return err
}

// eachKey calls do with the copies that both stores have of each moving key of a folder, in order.
func (v *mover) eachKey(ctx context.Context, folder string,
	do func(theirs *consul.KVPair, ours *record.Record) error) error {
	list, err := v.agent.list(ctx, folder, url.Values{"recurse": {""}, "consistent": {""}})
	if err != nil {
		return err
	}
	defer list.close()
	if list.filtered() {
		return httpapi.Forbidden.WithDetail("the token can't read all keys of this folder in Consul, and " +
			"the others would be left behind: use a token that can")
	}
	v.consulIndex = max(v.consulIndex, list.index())
	if v.To == inRingkv && v.consulIndex >= consulkv.FirstIndex {
		return errIndexTooHigh
	}
	var theirs *consul.KVPair
	advance := func() error {
		for {
			next := new(consul.KVPair)
			if more, err := list.next(next); !more {
				theirs = nil
				return err
			}
			if v.moves(next.Key) && !v.IsPinned(next.Key) {
				theirs = next
				return nil
			}
		}
	}
	// upTo passes on Consul's keys that come before key, or all if key is empty.
	upTo := func(key string) (err error) {
		for err == nil && theirs != nil && (key == "" || theirs.Key < key) {
			if err = do(theirs, nil); err == nil {
				err = advance()
			}
		}
		return err
	}
	if err := advance(); err != nil {
		return err
	}
	mem := v.Router.Values().Open()
	defer mem.Close()
	values := kv.NewFetcher(v.Store, consistent, mem)
	for keys, err := range v.listed(ctx, v.layout, folder, v.moves, coordinator.ReadOptions{Values: true}) {
		if err != nil {
			return err
		}
		for ours, err := range values.Records(ctx, keys) {
			if err == nil {
				err = upTo(ours.Key)
			}
			if err == nil && (theirs == nil || theirs.Key != ours.Key) {
				err = do(nil, ours)
			} else if err == nil {
				if err = do(theirs, ours); err == nil {
					err = advance()
				}
			}
			if err != nil {
				return err
			}
		}
	}
	return upTo("")
}

var errIndexTooHigh = refuse("Consul's index has passed 2^32, so its indexes can't be told from ringkv's, " +
	"and waiting clients could miss changes: stop the writers, and copy the keys with ringkv import")

// listed yields the pages of ringkv's keys in a folder that are wanted and not pinned. wanted must say the
// same of all keys with one entry in l, so that the others can be skipped unread.
func (m *Migration) listed(ctx context.Context, l *layout, folder string, wanted func(key string) bool,
	opt coordinator.ReadOptions) iter.Seq2[[]coordinator.Listed, error] {
	return func(yield func([]coordinator.Listed, error) bool) {
		scan := kv.Scanner{From: m.Store, Prefix: folder, Options: opt,
			Omit: func(key string) bool { return !wanted(key) || m.IsPinned(key) }}
		for page, err := range scan.Pages(ctx) {
			if !yield(page.Keys, err) {
				return
			}
			if page.Next != "" && !wanted(page.Next) {
				scan.Seek(l.skip(page.Next))
			}
		}
	}
}
