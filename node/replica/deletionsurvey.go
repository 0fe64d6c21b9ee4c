package replica

import (
	"context"
	"maps"
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/deletions"
	"ringkv/node/store"
)

// This file answers the announcement of a recursive delete. The deletion's version has to be above all that this node has
// stored or promised for its keys. Otherwise a compare-and-set that has read a value before the deletion could store its
// successor after it. A bound for all keys of the node will do unless some key is in the future, which would take the folder along.

const (
	// maxBallotsRead is the number of ballots that a survey reads from the disk before it settles for the store's highest version.
	maxBallotsRead = 4096
	// writersTurn is how long an announcement lets the writes go first that have waited for the deletion before it.
	writersTurn = 100 * time.Millisecond
)

// A survey is what a node has of the keys that are to be deleted.
type survey struct {
	r *Replica
	*wire.DeletionOptions

	newest      record.Version
	ballotsRead int
	// skipsBallots says that store.Store.MaxVersion has to stand for some ballots, or for all keys.
	skipsBallots bool
	named        map[string]bool
	namedBytes   int
}

// announceAndSurvey serves wire.AnnounceDeletion.
func (r *Replica) announceAndSurvey(ctx context.Context, o *wire.DeletionOptions) (*wire.DeletionReport, error) {
	s := &survey{r: r, DeletionOptions: o, named: map[string]bool{}}
	prefix := o.Deletion.Prefix
	var cursor wire.Cursor
	// A large folder is surveyed before requests wait, and a change feed names the keys that have changed in between.
	isLarge := r.hasMoreKeys(prefix, r.opt.SmallFolder)
	if isLarge && s.needsKeys() {
		cursor = r.feeds.Open(prefix)
		if err := s.walk(); err != nil {
			return nil, err
		}
	}
	r.awaitWritersTurn(ctx, prefix)
	if err := r.announce(ctx, o.Deletion.ID, prefix); err != nil {
		return nil, err
	}
	if changed, next := r.feeds.Since(prefix, cursor); next != (wire.Cursor{}) {
		for _, key := range changed {
			h, _ := r.store.Head(key)
			s.add(key, h)
		}
	} else if isLarge && !s.needsKeys() {
		s.skipsBallots = true
	} else if err := s.walk(); err != nil {
		return nil, err
	}
	s.addBounds()
	if e := r.deletions.Find(o.Deletion.ID); e != nil {
		e.Note(func(p *deletions.Progress) { p.Surveyed = s.newest })
	}
	return s.report(), nil
}

// needsKeys reports whether the survey of a large folder has to walk it. Otherwise the store's highest version stands for all keys.
func (s *survey) needsKeys() bool {
	return !s.NameAfter.IsZero() || s.NameLocked || s.leadOfStore() > record.MaxCeilingLead
}

// leadOfStore returns how far the store's highest version is in the future. The client's response waits until the deletion's time has come.
func (s *survey) leadOfStore() time.Duration {
	return s.r.store.MaxVersion().Moment().Sub(s.r.opt.Now())
}

func (r *Replica) hasMoreKeys(prefix string, than int) bool {
	count := 0
	_ = r.store.List(prefix, "", func(store.Listed) bool { // the survey meets the same error
		count++
		return count <= than
	})
	return count > than
}

// awaitWritersTurn keeps deletions of one folder that follow each other from starving its writers.
func (r *Replica) awaitWritersTurn(ctx context.Context, prefix string) {
	earlier := r.deletions.Standing(prefix)
	hasWrites := func(e *deletions.Entry) bool { return e.WaitingWrites.Load() > 0 }
	for began := time.Now(); slices.ContainsFunc(earlier, hasWrites) && time.Since(began) < writersTurn && ctx.Err() == nil; {
		poll.Pause(ctx, time.Millisecond)
	}
}

func (s *survey) walk() error {
	return listWithoutDecisions(s.r.store, s.Deletion.Prefix, "", func(k store.Listed) bool {
		s.add(k.Key, k.Head)
		return true
	})
}

func (s *survey) add(key string, h store.Head) {
	if !s.Deletion.Covers(key) {
		return
	}
	s.newest = record.Later(s.newest, h.Version)
	isLater := !s.NameAfter.IsZero() && h.Version.After(s.NameAfter)
	rec := bare(key, h)
	if h.Marked && (isLater || s.readsBallot()) {
		// The stored ballot bounds those that are promised in memory under its reservation.
		if stored, _, err := s.r.store.Get(key); err == nil {
			rec = stored
		} else {
			s.skipsBallots = true
		}
		s.newest = record.Later(s.newest, rec.Ballot)
	}
	_, isSeen := slices.BinarySearchFunc(s.Seen, rec.Known(), record.Version.Compare)
	hasLaterValue := rec.Exists() && rec.Known().After(s.NameAfter) && !isSeen
	if isLater && (hasLaterValue || !rec.Pending().IsZero()) && s.r.deletions.On(key, h.Version).Earliest == nil {
		s.name(key)
	}
	if s.NameLocked && h.Held {
		s.name(key)
	}
}

// readsBallot reports whether the next ballot has to come from the disk.
func (s *survey) readsBallot() bool {
	if s.skipsBallots {
		return false
	}
	s.ballotsRead++
	if s.ballotsRead == 1 || s.ballotsRead == maxBallotsRead {
		lead := s.leadOfStore()
		s.skipsBallots = lead <= 0 || (s.ballotsRead == maxBallotsRead && lead <= record.MaxCeilingLead)
	}
	return !s.skipsBallots
}

func (s *survey) name(key string) {
	if !s.named[key] && !s.namesTooMany() {
		s.named[key] = true
		s.namedBytes += len(key)
	}
}

func (s *survey) namesTooMany() bool {
	return len(s.named) > record.MaxSparedKeys || s.namedBytes > record.MaxSparedBytes
}

// addBounds adds what the node has promised outside of the records. The deletion has to be announced.
func (s *survey) addBounds() {
	r := s.r
	if s.skipsBallots {
		s.newest = record.Later(s.newest, r.store.MaxVersion())
	}
	s.newest = record.Later(s.newest, r.deletions.Newest(s.Deletion.Prefix))
	limit := record.At(r.opt.Now().Add(2 * r.opt.MaxSkew)) // see lowerCeilings
	for slot := range hashring.Slots {
		if state := r.State(slot); state != nil {
			s.newest = record.Later(s.newest, state.Fence)
		}
		if ceiling := r.historyCeilings.of(slot); limit.After(ceiling) {
			s.newest = record.Later(s.newest, ceiling)
		}
	}
	if s.NameLocked { // the index may lack store.Head.Held
		r.locked.Each(func(key, _ string) {
			if s.Deletion.Covers(key) {
				s.name(key)
			}
		})
	}
	s.newest = record.Later(s.newest, r.promises.bound())
}

func (s *survey) report() *wire.DeletionReport {
	report := &wire.DeletionReport{Newest: s.newest, NamesTooMany: s.namesTooMany()}
	if !report.NamesTooMany {
		report.Named = slices.Sorted(maps.Keys(s.named))
	}
	return report
}
