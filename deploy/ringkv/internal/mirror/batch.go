package mirror

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/output"
)

// This file compares the parts of a batch with the target, and collects what differs.

// A batch is the way from one complete state of the source to a later one.
type batch struct {
	// changes differ from the target, and have yet to be stored.
	changes    map[string]*change
	bytes      int    // about the memory of changes
	highestKey string // no change has a later key
	partEnd           // of the last part

	began        time.Time
	hasWindow    bool // advanceWindow has run
	listing      listing
	usedExcludes map[string]bool
	target       targetKeys
	sweeps       sweeps
	readAhead    map[string]entry // what the target has under keys of the next parts
	progress     *output.Progress

	large // see large.go
}

// A listing is what the pages of a batch have shown.
type listing struct {
	isWhole      bool // the pages begin at the folder's first key
	sourceKeys   int
	hasCommonKey bool // some key of the source is in the target
	// These say that the target has an old key, or a young one, that isn't about to expire.
	hasLastingOld, hasLastingYoung bool
}

func newBatch() *batch {
	return &batch{changes: map[string]*change{}, began: time.Now(), usedExcludes: map[string]bool{},
		readAhead: map[string]entry{}}
}

// pause ends what must not outlast the stream. The batch can go on with another one.
func (b *batch) pause() {
	if b != nil {
		b.target.close()
		clear(b.readAhead)
		b.progress.Finish()
		b.progress, b.hasPages = nil, false
	}
}

// add compares a part with the target.
func (r *run) add(ctx context.Context, b *batch, p *part) (err error) {
	maps.Copy(b.usedExcludes, p.usedExcludes)
	if p.page != nil {
		err = r.addPage(ctx, b, p)
	} else {
		err = r.addChanges(ctx, b, p)
	}
	b.partEnd = p.partEnd
	return err
}

// addPage merges a page with the same range of the target.
func (r *run) addPage(ctx context.Context, b *batch, p *part) error {
	if p.page.after == "" && (!p.isResent || r.comparison.repair.hasAllKeys()) {
		b.listing = listing{isWhole: true}
		b.restartSurvey()
	}
	if p.page.after < b.highestKey { // the source lists these keys again
		for key := range b.changes {
			if p.page.has(key) {
				b.drop(key)
			}
		}
	}
	b.listing.sourceKeys += len(p.changes)
	soon := time.Now().Add(lossWindow).Unix()
	for now, err := range b.target.in(ctx, r, *p.page) {
		if err != nil {
			return err
		}
		c, isCommon := p.changes[now.key]
		if !isCommon {
			c = &change{key: now.key}
		}
		delete(p.changes, now.key)
		c.isRepair = p.isResent
		b.listing.note(now.entry, isCommon, r.young.has(now.key), soon)
		if err := r.keep(b, c, now.entry); err != nil {
			return err
		}
		if !isCommon { // the target may have any number of such keys in one range
			if err := r.relieve(ctx, b); err != nil {
				return err
			}
		}
	}
	for _, c := range p.changes {
		c.isRepair = p.isResent
		if err := r.keep(b, c, entry{}); err != nil {
			return err
		}
	}
	return nil
}

func (l *listing) note(now entry, isCommon, isYoung bool, soon int64) {
	l.hasCommonKey = l.hasCommonKey || isCommon
	lasts := !now.hasTTL() || now.expires > soon
	l.hasLastingOld = l.hasLastingOld || (lasts && !isYoung)
	l.hasLastingYoung = l.hasLastingYoung || (lasts && isYoung)
}

func (l *listing) hasLastingKey() bool { return l.hasLastingOld || l.hasLastingYoung }

// addChanges reads each changed key in the target.
func (r *run) addChanges(ctx context.Context, b *batch, p *part) error {
	var unknown []*change
	for key, c := range p.changes {
		if !c.isDeletion() {
			b.listing.sourceKeys++
		}
		if earlier, isKnown := b.changes[key]; isKnown {
			c.before = earlier.before
		} else {
			unknown = append(unknown, c)
		}
	}
	unknown, err := r.sweep(ctx, b, unknown)
	if err == nil {
		err = r.lookUp(ctx, b, unknown)
	}
	if err != nil {
		return err
	}
	for _, c := range p.changes {
		delete(b.readAhead, c.key)
		if err := r.keep(b, c, c.before); err != nil {
			return err
		}
	}
	return nil
}

// keep adds a change to a batch, unless the target's key is already like that.
func (r *run) keep(b *batch, c *change, now entry) error {
	b.drop(c.key)
	c.before = now
	if c.hash == now.hash {
		return nil
	}
	if !r.writers.mayReplace(now, r.at.Verified) {
		r.writers.needsScan = true
		return errKeyChanged
	}
	b.changes[c.key] = c
	b.bytes, b.highestKey = b.bytes+c.memory(), max(b.highestKey, c.key)
	return nil
}

func (b *batch) drop(key string) {
	if c, isKept := b.changes[key]; isKept {
		b.bytes -= c.memory()
		delete(b.changes, key)
	}
}

// take removes the changes from a batch, and returns them in the order of their steps. Deletions come last, so that a
// renamed key is never missing between two steps. Only for a full target they come first, since they make room.
func (b *batch) take(isTargetFull bool) []*change {
	changes := slices.SortedFunc(maps.Values(b.changes), func(x, y *change) int {
		switch {
		case x.isDeletion() == y.isDeletion():
			return strings.Compare(x.key, y.key)
		case x.isDeletion() == isTargetFull:
			return -1
		}
		return 1
	})
	b.changes, b.bytes, b.highestKey = map[string]*change{}, 0, ""
	return changes
}
