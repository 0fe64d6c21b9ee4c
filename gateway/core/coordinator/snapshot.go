package coordinator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file makes the nodes keep snapshots of a folder that together show it at one moment. snapshotscan.go reads them.
//
//	all nodes take a snapshot ──► unchanged since the pass before? ──► compare the slots whose digests differ ──► done
//	        ▲                              │ no                                   │ some keys are disputed
//	        └──────────────────────────────┴──────────── read those keys ◄────────┘
//
// A read settles a key, but perhaps at a later moment. So its result counts only if the next pass finds the folder unchanged.
// node/README.md has the rules.

// These bound the records that a Snapshot keeps for disputed keys. Beyond them, it relies on read repair.
const (
	maxOverlayKeys  = 4096
	maxOverlayBytes = 8 << 20
)

// ErrNoSnapshots means that too many nodes are of the last release, which keeps none.
var ErrNoSnapshots = errors.New("too few nodes keep snapshots")

// A Snapshot shows the keys with a prefix as they were at one moment: see ReadOptions.Snapshot. The first List chooses that
// moment. Gets may run concurrently with each other, but not with a List. It must be closed.
type Snapshot struct {
	prefix   string
	id, pass uint64
	c        *Coordinator // nil before the first List
	// asked has the address of each node that may keep a snapshot, by id.
	asked map[string]string

	isOpen bool
	// agreed and merged are the unions of those sets of all sources.
	agreed, merged hashring.SlotSet
	// spare is how many sources of merged slots may be missing.
	spare int
	// overlay has the records of the disputed keys, sorted. They replace what the nodes have.
	overlay []record.Record
	scan    *snapshotScan // nil unless a List may go on where the last one has ended

	mu      sync.Mutex // guards the rest, and the state of each source
	sources []*source  // the preferred ones first
	renewed time.Time
}

// A source is a node that keeps a snapshot.
type source struct {
	listmerge.Source
	id, addr string
	state    sourceState
}

type sourceState int

const (
	sourceIsWell    sourceState = iota
	sourceHasFailed             // a request has failed, or was slow
	sourceIsLost                // the node has no snapshot any more
)

// NewSnapshot returns a Snapshot of the keys with a prefix.
func NewSnapshot(prefix string) *Snapshot {
	return &Snapshot{prefix: prefix, id: rand.Uint64(), asked: map[string]string{}}
}

// Close ends the nodes' snapshots. It doesn't wait for them, and may be called again.
func (s *Snapshot) Close() {
	s.tellNodes(wire.CloseSnapshot)
	clear(s.asked)
	s.scan = nil
}

func (s *Snapshot) tellNodes(step wire.SnapshotStep) {
	unread := make(chan wire.Reply, len(s.asked))
	for _, id := range slices.Sorted(maps.Keys(s.asked)) {
		s.c.peers.Send(id, s.asked[id], s.request(step, s.prefix), time.Now().Add(s.c.timing.timeout), unread)
	}
}

func (s *Snapshot) request(step wire.SnapshotStep, key string) *wire.Request {
	return &wire.Request{Op: wire.OpList, Key: key, Limit: wire.MaxList, HeadOnly: true,
		List: wire.ListOptions{Snapshot: &wire.SnapshotOptions{Step: step, List: s.id, Pass: s.pass}}}
}

// A snapshotOpening is the search for the moment of a Snapshot.
type snapshotOpening struct {
	*Snapshot
	marks listmerge.Marks // the answers in earlier passes
	// read has the records of the disputed keys that were read since the folder last changed.
	read      map[string]record.Record
	readBytes int
	// overflowedIn is the number of the first pass that has read more than that may have, or 0.
	overflowedIn int
	// failedToCompare has the nodes that have failed a comparison, by id.
	failedToCompare map[string]bool
	shortPasses     int // how many passes in a row had no quorum without those nodes
	// missedDeletions is nil unless the next pass has to tell the nodes of some recursive deletes.
	missedDeletions *wire.DeletionOptions
}

func (s *Snapshot) open(ctx context.Context, c *Coordinator) error {
	s.c = c
	o := &snapshotOpening{Snapshot: s, marks: listmerge.Marks{}, failedToCompare: map[string]bool{}}
	err := UntilQuiet(ctx, func(p *Pass) (bool, error) {
		if err := c.admitList(ctx, c.lists, p.Number > 1); err != nil {
			return false, err
		}
		defer c.lists.Release(1)
		return o.runPass(ctx, p)
	})
	s.isOpen, s.renewed = err == nil, time.Now()
	return err
}

// runPass has the nodes take snapshots, and reports whether those will do.
func (o *snapshotOpening) runPass(ctx context.Context, p *Pass) (isDone bool, err error) {
	l := &listing{prefix: o.prefix, after: wire.Behind(o.prefix), wanted: 1, opt: ReadOptions{Pass: p}, opening: o,
		deletions: o.missedDeletions}
	if l.call, err = o.c.beginList(ctx); err != nil {
		return false, err
	}
	round, _, err := l.runRound()
	if err != nil {
		return false, err
	}
	unchanged := o.unchangedPart(round)
	o.missedDeletions = untoldDeletions(round, l.deletions)
	o.marks.Note(round)
	for _, a := range round.Parts {
		if a.Snapshot != nil {
			p.changes = max(p.changes, a.Snapshot.Changed.Len())
		}
	}
	if unchanged == nil || o.missedDeletions != nil {
		o.read, o.readBytes = nil, 0
		return false, nil
	}
	o.chooseSources(l, unchanged)
	return o.settleMergedSlots(ctx, p, unchanged)
}

// unchangedPart is Round.Unchanged without the nodes that have failed a comparison. Those count again if the others don't
// suffice in several passes in a row. The list's own read repairs are changes, and may show in two passes.
func (o *snapshotOpening) unchangedPart(round *listmerge.Round) *listmerge.Round {
	const passesWithRepairs = 2
	if len(o.failedToCompare) == 0 {
		return round.Unchanged(o.marks)
	}
	others := maps.Clone(o.marks)
	maps.DeleteFunc(others, func(id string, _ listmerge.Mark) bool { return o.failedToCompare[id] })
	if unchanged := round.Unchanged(others); unchanged != nil {
		o.shortPasses = 0
		return unchanged
	}
	if o.shortPasses++; o.shortPasses > passesWithRepairs {
		return round.Unchanged(o.marks)
	}
	return nil
}

// untoldDeletions returns the recursive deletes that only some answers name, or nil if the nodes were told of them all. Digests
// don't show that a node has missed one, so that node might send the deleted keys.
func untoldDeletions(round *listmerge.Round, told *wire.DeletionOptions) (missed *wire.DeletionOptions) {
	isUntold := func(id record.Version) bool { return told == nil || !slices.Contains(told.Known, id) }
	if learnDeletions(round, &missed) && slices.ContainsFunc(missed.Known, isUntold) {
		return missed
	}
	return nil
}

// ask makes a request of a listing one for a snapshot.
func (o *snapshotOpening) ask(id, addr string, list *wire.ListOptions) {
	list.Follow, list.Since = true, o.marks[id].Cursor()
	list.Snapshot = &wire.SnapshotOptions{Step: wire.TakeSnapshot, List: o.id, Pass: o.pass}
	if list.Since != (wire.Cursor{}) {
		o.asked[id] = addr
	}
}

// chooseSources sets the sources, the nearest first.
func (o *snapshotOpening) chooseSources(l *listing, unchanged *listmerge.Round) {
	o.sources, o.agreed, o.merged = nil, hashring.SlotSet{}, hashring.SlotSet{}
	for _, from := range unchanged.Sources() {
		id := placement.NodeID(from.Node)
		o.sources = append(o.sources, &source{Source: from, id: id, addr: o.asked[id]})
		o.agreed.AddAll(&from.Agreed)
		o.merged.AddAll(&from.Merged)
	}
	o.spare = o.c.quorum(len(unchanged.View.Replicas(0))) - 1
	// The sources are in the order of their answers, so a busy node comes late.
	slices.SortStableFunc(o.sources, func(a, b *source) int { return l.distances.Compare(a.id, b.id) })
}

// settleMergedSlots finds the disputed keys, and reports whether the passes before have read them all. It reads the others.
func (o *snapshotOpening) settleMergedSlots(ctx context.Context, p *Pass, round *listmerge.Round) (isDone bool, _ error) {
	o.overlay, isDone = nil, true
	for after := ""; !o.merged.IsEmpty(); {
		pages, err := o.pagesToCompare(ctx, after)
		if err != nil || pages == nil {
			return false, err
		}
		round.SetPages(pages)
		keys, disputed := round.Keys()
		var unread []Entry
		for _, i := range disputed {
			key := keys[i].Key
			floor, isKnown := round.Floor(key)
			rec, isRead := o.read[key]
			switch {
			case record.Hidden(o.prefix, key):
			case isRead && isKnown && !floor.After(rec.Version):
				o.overlay = append(o.overlay, rec)
			default:
				unread = append(unread, Entry{Key: key, Stored: floor})
			}
		}
		isDone = isDone && len(unread) == 0
		if err := o.readKeys(ctx, p, unread); err != nil {
			return false, err
		}
		if after = round.End(); after == "" {
			break
		}
		p.hold.release() // writers needn't wait for a long comparison
	}
	return isDone, nil
}

// pagesToCompare returns the next records of the merged slots, by the identity of the node. It returns nil if a node has
// failed, or is late for the first time, since the next pass may do without that.
func (o *snapshotOpening) pagesToCompare(ctx context.Context, after string) (map[string]*wire.SlotReport, error) {
	call, err := o.c.beginList(WithStallTimeout(ctx, 0))
	if err != nil {
		return nil, err
	}
	pages := map[string]*wire.SlotReport{}
	fan := fanOut{o: call, replies: make(chan wire.Reply, len(o.sources)),
		add: func(_ string, page *wire.SlotReport) { pages[page.Node] = page }}
	for _, from := range o.sources {
		if !from.Merged.IsEmpty() {
			req := o.request(wire.CompareSnapshot, o.prefix)
			req.After, req.List.Snapshot.Slots = after, from.Merged
			fan.send(from.id, from.addr, req)
		}
	}
	isNeeded := func(asked askedNode) bool { return o.failedToCompare[asked.node] } // or the pass would have left it out
	fan.gather(func(stalled bool, waited time.Duration) result {
		isLate := stalled && waited > o.c.timing.timeout/4 && !slices.ContainsFunc(fan.awaited, isNeeded)
		if fan.pending == 0 || isLate {
			return answered
		}
		return keepWaiting
	})
	isComplete := true
	for _, from := range o.sources {
		if !from.Merged.IsEmpty() && pages[from.Node] == nil {
			o.failedToCompare[from.id], isComplete = true, false
		}
	}
	if !isComplete {
		return nil, ctx.Err()
	}
	return pages, nil
}

// readKeys reads some keys as Get does, each with its Stored as the floor. It keeps as many records as the overlay may have.
func (o *snapshotOpening) readKeys(ctx context.Context, p *Pass, keys []Entry) error {
	var mayAsk func(id string) bool
	if o.overflowedIn != 0 && o.overflowedIn < p.Number { // only read repair can help, so it has to reach the sources
		mayAsk = func(id string) bool {
			return slices.ContainsFunc(o.sources, func(from *source) bool { return from.id == id })
		}
	}
	var mu sync.Mutex // guards o.read, o.readBytes and o.overflowedIn
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(listReads)
	for _, e := range keys {
		reads.Go(func() error {
			if err := o.c.admitList(ctx, o.c.disputed, false); err != nil {
				return err
			}
			defer o.c.disputed.Release(1)
			rec, err := o.c.get(ctx, e.Key, getOptions{nodeFilter: mayAsk, bypassLatch: p.IsHolding(), floor: e.Stored})
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			if len(o.read) >= maxOverlayKeys || o.readBytes >= maxOverlayBytes {
				o.overflowedIn = cmp.Or(o.overflowedIn, p.Number)
				return nil
			}
			if o.read == nil {
				o.read = map[string]record.Record{}
			}
			rec.Key = e.Key
			o.read[e.Key] = rec
			o.readBytes += len(e.Key) + len(rec.Value)
			return nil
		})
	}
	return reads.Wait()
}

// findInOverlay returns the index of the first record whose key isn't less than key.
func (s *Snapshot) findInOverlay(key string) (i int, found bool) {
	return slices.BinarySearchFunc(s.overlay, key, func(rec record.Record, key string) int { return strings.Compare(rec.Key, key) })
}

var errSnapshotLost = &Error{Err: limits.ErrOverloaded, NoEffect: true,
	Detail: "the nodes no longer have the snapshot of this list, as after restarts, an erasure or a long pause: send it again"}
