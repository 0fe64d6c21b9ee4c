package kv

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// This file reads several keys as they were at one moment. To read each once isn't enough: of two writes,
// that may show the later one alone. So they are read until two passes agree.
//
//	pass 1    a at 5 ........ b at 7
//	                                   <- both held these values here
//	pass 2                             a at 5 ........ b at 7
//
// Deletions have versions, too, so a key that came and went is noticed. Trees alone, or single keys alone, need only one pass
// if the nodes have had all of their records since before it began, as for any list.

const (
	// passesBeforeFollowing spares the nodes a change feed for trees that are at rest: see follow.go.
	passesBeforeFollowing = 2
	// maxSnapshotPasses ends a Snapshot earlier, since writers may be waiting for its caller's intents.
	maxSnapshotPasses = 30
	// maxTwoPasses is well below the time for which nodes keep a tombstone. Once that is collected, a tree
	// doesn't show that a key came and went.
	maxTwoPasses = 5 * time.Minute
	// treeKeyBytes is the memory that a key of a tree takes in a transaction and its response, besides its
	// name and value.
	treeKeyBytes = 600
)

// ErrTooLarge says that the trees of a Snapshot are unlikely ever to fit into memory.
var ErrTooLarge = errors.New("the trees are too large")

// A ReadSet names the keys of a Snapshot.
type ReadSet struct {
	Keys  []string
	Trees []Tree
}

// A Tree is all keys with a prefix. Without Values, their records have only keys and versions.
type Tree struct {
	Prefix string
	Values bool
}

// Reads returns how many reads a Snapshot of s has under way at most; 0 if s is empty.
func (s ReadSet) Reads() int { return min(len(s.Keys)+MaxReads*len(s.Trees), MaxReads) }

// Without returns s without some single keys, which are sorted.
func (s ReadSet) Without(keys []string) ReadSet {
	s.Keys = slices.DeleteFunc(slices.Clone(s.Keys), func(key string) bool {
		_, found := slices.BinarySearch(keys, key)
		return found
	})
	return s
}

// Snapshot returns what the keys of set held at one moment during the call. mem is emptied first, and is
// charged with the result. If that doesn't fit, the error is *limits.Exceeded or ErrTooLarge, at once.
func Snapshot(ctx context.Context, r Reader, set ReadSet, opt coordinator.ReadOptions, mem *limits.Account) (
	map[string]record.Record, error,
) {
	var now pass
	follower, follows := r.(Follower)
	// Under an intent, a feed would name the caller's own keys, and their reads would wait for the caller.
	follows = follows && len(set.Trees) > 0 && !opt.UnderIntent
	var versions map[string]record.Version
	err := coordinator.UntilQuiet(ctx, func(p *coordinator.Pass) (bool, error) {
		passes := p.Number
		if passes > maxSnapshotPasses {
			return false, coordinator.ErrNeverQuiet
		}
		if follows && passes == passesBeforeFollowing+1 {
			var err error
			now = pass{} // frees the values
			if now.held, err = follow(ctx, follower, set, mem); !errors.Is(err, coordinator.ErrCursorLost) {
				return true, err
			}
		}
		mem.Close() // only the values of the last pass are kept
		lastDigest, lastBegan, lastVersions := now.digest, now.began, versions
		now, opt.Pass = pass{from: r, mem: mem, began: time.Now(), held: map[string]record.Record{}}, p
		p.ReadsValues = passes == 1 && len(set.Keys) == 0
		if set.Reads() == 1 && !opt.UnderIntent { // one key alone shows no part of a recursive delete
			opt.Pass = nil
		}
		if err := now.read(ctx, set, opt); err != nil || set.Reads() == 1 {
			return true, err
		}
		if passes == 1 && ((len(set.Keys) == 0 && p.IsOld()) || now.isUnchanged(ctx, set, opt)) {
			return true, nil
		}
		versions = now.versions()
		return passes > 1 && now.digest == lastDigest && maps.Equal(versions, lastVersions) &&
			time.Since(lastBegan) < maxTwoPasses, nil
	})
	return now.held, err
}

// A pass reads each key of a ReadSet once.
type pass struct {
	from   Reader
	mem    *limits.Account
	began  time.Time
	held   map[string]record.Record
	digest uint64 // sum of the hashes of all records in the trees, tombstones included

	hasNewKey bool // a single key may have been written since the pass began
}

func (p *pass) read(ctx context.Context, set ReadSet, opt coordinator.ReadOptions) error {
	err := p.readKeys(ctx, set.Keys, opt)
	for i := 0; i < len(set.Trees) && err == nil; i++ {
		err = p.readTree(ctx, set.Trees[i], opt)
		if _, full := errors.AsType[*limits.Exceeded](err); full && p.mem.Cap(math.MaxInt) <= p.mem.Held() {
			return ErrTooLarge // it holds half of the budget, so the gateway isn't just busy
		}
	}
	return err
}

func (p *pass) readTree(ctx context.Context, t Tree, opt coordinator.ReadOptions) error {
	opt.Values, opt.Digest = t.Values, true
	scan := Scanner{From: p.from, Prefix: t.Prefix, Options: opt}
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return err
		}
		p.digest += page.Digest
		for _, k := range page.Keys {
			if err := p.mem.Grow(treeKeyBytes + 2*len(k.Key)); err != nil {
				return err
			}
			if _, has := p.held[k.Key]; !has {
				p.held[k.Key] = record.Record{Key: k.Key, Version: k.Version}
			}
		}
		if t.Values {
			single := coordinator.ReadOptions{UnderIntent: opt.UnderIntent, Pass: opt.Pass}
			if err := fetchEach(ctx, p.from, single, page.Keys, p.keep); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *pass) keep(key string, rec record.Record) error {
	p.held[key] = rec
	return p.mem.Grow(len(rec.Value))
}

// fetchEach passes the record of each key to keep, tombstones included.
func fetchEach(ctx context.Context, from Getter, opt coordinator.ReadOptions, keys []coordinator.Listed,
	keep func(key string, rec record.Record) error) error {
	values := NewFetcher(from, opt, nil)
	values.Next = MaxReads // a round trip more would give writers time to get in between
	for batch, err := range values.Batches(ctx, keys) {
		for i := 0; i < len(batch) && err == nil; i++ {
			err = keep(batch[i].Key, *batch[i].Record)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func unread(keys []string) []coordinator.Listed {
	listed := make([]coordinator.Listed, len(keys))
	for i, key := range keys {
		listed[i].Key = key
	}
	return listed
}

func (p *pass) versions() map[string]record.Version {
	versions := make(map[string]record.Version, len(p.held))
	for key, rec := range p.held {
		versions[key] = rec.Known()
	}
	return versions
}
