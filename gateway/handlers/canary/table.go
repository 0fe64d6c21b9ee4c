// Package canary serves rollouts: /rollouts/, by which a driver says which machines see a planned change, and
// /as/MACHINE/, below which the keys are as one machine sees them. It never writes a client's key, and knows nothing
// of health checks. Its state is five kinds of hidden key:
//
//	the table   one key, with the progress and the lease of each rollout                  table.go
//	a plan      one key for each rollout, written once, with all its names and values     plan.go
//	notes       what the machines have read in each phase                                 notes.go
//	attempts    the machines that rollouts have reached without passing                   attempts.go
//	a journal   the last rollouts, with who has begun and ended them                      journal.go
//
// A gateway ignores a rollout whose lease has ended. So whatever fails, machines end up with the stored keys.
// Start reading at Server.Wrap in view.go.
package canary

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// These keys lie below prefixes that released nodes and gateways already protect from clients' writes. Clients may
// read the table and the notes, so those have only IDs and numbers. No client can read a plan.
const (
	tableKey    = record.WritersPrefix + "rollouts"
	notesPrefix = tableKey + "/"
	plansPrefix = record.PlansPrefix
)

// A Server has one gateway's copy of the running rollouts. It is safe for concurrent use.
type Server struct {
	store   kv.Coordinator
	watcher *watch.Watcher
	now     func() time.Time
	used    chan struct{}      // wakes Run at the first read below /as/
	noted   chan struct{}      // wakes saveNotes
	loading singleflight.Group // lets concurrent requests share the read of a plan

	sharedReads atomic.Uint64 // how many reads refreshShared has begun
	refreshing  chan struct{} // held during such a read; guards lastShared
	lastShared  uint64        // the number of the last one that wasn't cancelled

	mu      sync.Mutex     // guards what follows
	version record.Version // the version of the table's key
	table   []running      // sorted by folder, and replaced as a whole
	watched bool           // a read below /as/ has loaded the table, which Run keeps current from then on
	views   map[*View]struct{}
}

// An entry is one rollout in the table.
type entry struct {
	ID string `json:"id"`
	rollout.Progress
	Until time.Time `json:"until"` // the end of the lease
}

// A running rollout is an entry with its plan.
type running struct {
	entry
	*plan
}

// New returns a Server, which needs Mount, Wrap and Run. now is the clock of the leases.
func New(store kv.Coordinator, watcher *watch.Watcher, now func() time.Time) *Server {
	return &Server{store: store, watcher: watcher, now: now, used: make(chan struct{}, 1), views: map[*View]struct{}{},
		noted: make(chan struct{}, 1), refreshing: make(chan struct{}, 1)}
}

// Run keeps the table current until ctx is done. It does nothing until a client has used /as/.
func (s *Server) Run(ctx context.Context) error {
	select {
	case <-s.used:
	case <-ctx.Done():
	}
	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { s.saveNotes(ctx) })
	for ctx.Err() == nil {
		known, table := s.current()
		timeout := rollout.Lease
		for _, r := range table {
			timeout = min(timeout, r.Until.Sub(s.now()))
		}
		wait, cancel := context.WithTimeout(ctx, timeout)
		rec, err := s.watcher.Key(wait, tableKey, func(r record.Record) bool { return r.Known().After(known) })
		cancel()
		if _, err := s.update(ctx, rec, err); err != nil {
			poll.Pause(ctx, time.Second)
		}
	}
	return nil
}

func (s *Server) current() (record.Version, []running) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.version, s.table
}

// hasBegun reports whether the first wave of a plan has begun.
func (s *Server) hasBegun(p *plan) bool {
	_, table := s.current()
	return slices.ContainsFunc(table, func(r running) bool { return r.plan == p && r.Reached > 0 })
}

// refresh reads the table from a quorum, and returns the rollouts whose lease lasts.
func (s *Server) refresh(ctx context.Context) ([]running, error) {
	rec, err := s.store.Get(ctx, tableKey, coordinator.ReadOptions{})
	return s.update(ctx, rec, err)
}

// refreshShared is refresh for the machines of a wave, which ask at once. It returns after a read that has begun after the
// call, or when ctx is done.
func (s *Server) refreshShared(ctx context.Context) {
	arrived := s.sharedReads.Load()
	select {
	case s.refreshing <- struct{}{}:
		defer func() { <-s.refreshing }()
	case <-ctx.Done():
		return
	}
	if s.lastShared <= arrived {
		number := s.sharedReads.Add(1)
		if _, _ = s.refresh(coordinator.WithStallTimeout(ctx, 0)); ctx.Err() == nil {
			s.lastShared = number
		}
	}
}

// update takes in the result of a read of the table. Leases end here, even if the read has failed.
func (s *Server) update(ctx context.Context, rec record.Record, err error) ([]running, error) {
	known, table := s.current()
	if err == nil && rec.Known().After(known) {
		table, err = s.withPlans(ctx, rec, table)
	}
	hasLapsed := func(r running) bool { return s.hasLapsed(r.entry) }
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && rec.Known().After(s.version) {
		for i, r := range table { // a concurrent call may have loaded the plan, too, and that copy has the notes
			if j := slices.IndexFunc(s.table, func(known running) bool { return known.ID == r.ID }); j >= 0 {
				table[i].plan = s.table[j].plan
			}
		}
		s.version, s.table = rec.Known(), table
	} else if !slices.ContainsFunc(s.table, hasLapsed) {
		return s.table, err
	}
	s.table = slices.DeleteFunc(slices.Clone(s.table), hasLapsed)
	for v := range s.views {
		if !slices.Equal(v.stages, v.stagesIn(s.table)) {
			v.outdate()
		}
	}
	return s.table, err
}

func (s *Server) hasLapsed(e entry) bool { return !s.now().Before(e.Until) }

// entriesOf returns the entries of a table whose lease lasts.
func (s *Server) entriesOf(rec record.Record) (entries []entry, _ error) {
	if err := json.Unmarshal(rec.Value, &entries); err != nil && rec.Exists() {
		return nil, fmt.Errorf("decode %s: %w", tableKey, err)
	}
	return slices.DeleteFunc(entries, s.hasLapsed), nil
}

// withPlans returns the rollouts of a table, and reads the plans that known lacks.
func (s *Server) withPlans(ctx context.Context, rec record.Record, known []running) (table []running, _ error) {
	entries, err := s.entriesOf(rec)
	for _, e := range entries {
		if i := slices.IndexFunc(known, func(r running) bool { return r.ID == e.ID }); i >= 0 {
			table = append(table, running{e, known[i].plan})
			continue
		}
		p, err, _ := s.loading.Do(e.ID, func() (any, error) { return s.loadPlan(context.WithoutCancel(ctx), e.ID) })
		if err != nil {
			return nil, err
		}
		table = append(table, running{e, p.(*plan)})
	}
	slices.SortFunc(table, func(a, b running) int { return strings.Compare(a.Folder, b.Folder) })
	return table, err
}

// changeTable atomically replaces the table's entries with the result of f, unless f fails.
func (s *Server) changeTable(ctx context.Context, f func([]entry) ([]entry, error)) (refusal error) {
	if _, _, err := s.store.Change(ctx, tableKey, func(held record.Record) *record.Record {
		var entries []entry
		if entries, refusal = s.entriesOf(held); refusal == nil {
			entries, refusal = f(entries)
		}
		if refusal != nil {
			return nil
		}
		value, _ := json.Marshal(entries) // never fails for this type
		return &record.Record{Key: tableKey, Type: "application/json", Value: value}
	}); err != nil {
		return err
	}
	return refusal
}

// changeEntry is changeTable for one rollout, which ends if f ends its lease. It never brings an ended rollout back.
func (s *Server) changeEntry(ctx context.Context, id string, f func(*entry) error) error {
	return s.changeTable(ctx, func(entries []entry) ([]entry, error) {
		i := slices.IndexFunc(entries, func(e entry) bool { return e.ID == id })
		if i < 0 {
			return nil, errEnded
		}
		err := f(&entries[i])
		return slices.DeleteFunc(entries, s.hasLapsed), err
	})
}
