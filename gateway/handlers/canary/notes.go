package canary

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file brings the evidence of all gateways to the one that the driver asks. Each gateway stores what is new to it
// in batches. Releases up to 0.13 also stored an empty marker for each machine and phase. A marker without a note, as
// release 0.7 has stored them, stands for all keys.

const (
	flushEvery = 200 * time.Millisecond // the least time between two batches
	maxBatch   = 1000                   // notes
	maxAbreast = 16                     // concurrent requests for batches
)

// A note is the reads of one machine in one phase.
type note struct {
	Position int   `json:"position"`
	Phase    phase `json:"phase"`
	reads
}

// A notebook is what a gateway knows of the reads of one rollout's machines.
type notebook struct {
	mu       sync.Mutex               // guards the rest
	machines []evidence               // each machine's reads, by its position in the plan
	unsaved  map[stage]bool           // the notes of this gateway that have yet to be stored
	readOnce map[stage]rollout.KeySet // see stage.repeated
	stored   sync.Map                 // has the keys of the markers that exist, and of the batches that are in machines
}

func (n *notebook) isStored(key string) bool {
	_, is := n.stored.Load(key)
	return is
}

func (p *plan) noteFolder(name string) string { return notesPrefix + p.id + "/" + name + "/" }

func (st stage) markerKey() string {
	return fmt.Sprintf("%s%06d", st.plan.noteFolder(phaseNames[st.phase]), st.position)
}

func (st stage) evidence() evidence {
	st.plan.notes.mu.Lock()
	defer st.plan.notes.mu.Unlock()
	return st.plan.notes.machines[st.position]
}

// add adds to the machine's reads. isOwn says that this gateway has to store them.
func (st stage) add(r reads, isOwn bool) {
	n := &st.plan.notes
	n.mu.Lock()
	defer n.mu.Unlock()
	n.machines[st.position][st.phase] = n.machines[st.position][st.phase].union(r)
	if isOwn {
		n.unsaved[st] = true
	}
}

// repeated returns those of the keys that an earlier call has had, too.
func (st stage) repeated(keys rollout.KeySet) (again rollout.KeySet) {
	n := &st.plan.notes
	n.mu.Lock()
	defer n.mu.Unlock()
	for i := range st.plan.keys {
		if keys.Has(i) && n.readOnce[st].Has(i) {
			again.Add(i)
		}
	}
	n.readOnce[st] = n.readOnce[st].Union(keys)
	return again
}

func (n *notebook) takeUnsaved() []stage {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer clear(n.unsaved)
	return slices.Collect(maps.Keys(n.unsaved))
}

// saveNotes stores this gateway's notes until ctx is done. It tries again for as long as their rollout runs.
func (s *Server) saveNotes(ctx context.Context) {
	poll.Every(ctx, rollout.Lease, s.noted, func(ctx context.Context) {
		_, table := s.current()
		for _, r := range table {
			for batch := range slices.Chunk(r.notes.takeUnsaved(), maxBatch) {
				if s.saveBatch(ctx, r.plan, batch) == nil {
					continue
				}
				for _, st := range batch {
					st.add(reads{}, true)
				}
				poll.Wake(s.noted)
			}
		}
		poll.Pause(ctx, flushEvery)
	})
}

func (s *Server) saveBatch(ctx context.Context, p *plan, batch []stage) error {
	var notes []note
	for _, st := range batch {
		notes = append(notes, note{st.position, st.phase, st.evidence()[st.phase]})
	}
	value, _ := json.Marshal(notes) // never fails for this type
	key := p.noteFolder("batches") + rand.Text()[:12]
	if _, err := s.store.Put(ctx, record.Record{Key: key, Value: value, Expires: p.expires()}); err != nil {
		return err
	}
	p.notes.stored.Store(key, nil)
	return nil
}

// addEvidence sets what a status says of the machines' reads. It first gets the other gateways' notes.
func (s *Server) addEvidence(ctx context.Context, r running, status *rollout.Status) error {
	r.describeReads(status)
	markers, err := s.findMarkers(ctx, r, status.Silent)
	if err == nil {
		err = s.loadBatches(ctx, r.plan) // after the markers, so that none is found without its note
	}
	if err != nil {
		return err
	}
	for _, key := range markers {
		r.notes.stored.Store(key, nil)
	}
	r.describeReads(status)
	return nil
}

func (r running) describeReads(status *rollout.Status) {
	status.Silent, status.Owed, status.Read = nil, map[int]int{}, make([]rollout.KeySet, len(r.Machines))
	for i := range r.Machines {
		st := r.stageAt(i)
		e := st.evidence()
		if status.Read[i] = e.keys(st.phase); !e[st.phase].Any && r.notes.isStored(st.markerKey()) {
			status.Read[i] = r.allKeys()
		} else if key, lacks := e.lacks(st.phase, r.deleted); lacks {
			if status.Silent = append(status.Silent, i); key != noKey {
				status.Owed[i] = key
			}
		}
	}
}

// findMarkers lists the markers of each phase, from the first of its silent machines on.
func (s *Server) findMarkers(ctx context.Context, r running, silent []int) (markers []string, _ error) {
	for _, i := range slices.CompactFunc(slices.Clone(silent), func(a, b int) bool {
		return r.stageAt(a).phase == r.stageAt(b).phase
	}) {
		st := r.stageAt(i)
		scan := kv.Scanner{From: s.store, Prefix: r.noteFolder(phaseNames[st.phase])}
		if st.position--; i > 0 {
			scan.After = st.markerKey()
		}
		keys, err := r.unknownKeys(ctx, scan)
		if err != nil {
			return nil, err
		}
		markers = append(markers, keys...)
	}
	return markers, nil
}

func (p *plan) unknownKeys(ctx context.Context, scan kv.Scanner) (keys []string, _ error) {
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.Keys {
			if !p.notes.isStored(k.Key) {
				keys = append(keys, k.Key)
			}
		}
	}
	return keys, nil
}

func (s *Server) loadBatches(ctx context.Context, p *plan) error {
	keys, err := p.unknownKeys(ctx, kv.Scanner{From: s.store, Prefix: p.noteFolder("batches")})
	if err != nil {
		return err
	}
	var loading errgroup.Group
	loading.SetLimit(maxAbreast)
	for _, key := range keys {
		loading.Go(func() error { return s.loadBatch(ctx, p, key) })
	}
	return loading.Wait()
}

func (s *Server) loadBatch(ctx context.Context, p *plan, key string) error {
	rec, err := s.store.Get(ctx, key, coordinator.ReadOptions{})
	if err != nil {
		return err
	}
	var notes []note
	if err := json.Unmarshal(rec.Value, &notes); err != nil {
		return fmt.Errorf("decode %s: %w", key, err)
	}
	for _, n := range notes {
		if uint(n.Position) < uint(len(p.Machines)) && uint(n.Phase) <= uint(held) {
			stage{p, n.Position, n.Phase}.add(n.reads, false)
		}
	}
	p.notes.stored.Store(key, nil)
	return nil
}
