package staging

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/internal/overlay"
	"ringkv/gateway/record"
	"ringkv/gateway/rollout"
)

// maxAge is how long a rollout may run. Its plan and its notes expire then.
const maxAge = 24 * time.Hour

// A description is a plan without its keys.
type description struct {
	Folder   string    `json:"folder"`
	Service  string    `json:"service"`
	Machines []string  `json:"machines"`
	Waves    []int     `json:"waves"`
	Began    time.Time `json:"began"`
}

func (d *description) expires() int64 { return d.Began.Add(maxAge + rollout.Lease).Unix() }

func (d *description) status(e entry) rollout.Status {
	return rollout.Status{ID: e.ID, Folder: d.Folder, Service: d.Service, Machines: len(d.Machines), Waves: d.Waves,
		Progress: e.Progress, Began: d.Began}
}

// A storedPlan is the value of a plan's key.
type storedPlan struct {
	description
	Changes []overlay.Change `json:"changes"` // sorted by key
}

// A plan is a storedPlan as a gateway keeps it.
type plan struct {
	description
	id       string
	position map[string]int // each machine's index in Machines, by its name in lower case
	keys     []string       // the planned names, which are only for package guard, and never for a response
	layer    overlay.Layer
	notes    sync.Map // has true for the key of each note that is known to be stored, and false during its write
}

func (s *Server) storePlan(ctx context.Context, id string, p storedPlan) error {
	value, _ := json.Marshal(p) // never fails for this type
	_, err := s.store.Put(ctx, record.Record{Key: plansPrefix + id, Value: value, Expires: p.expires()})
	return err
}

func (s *Server) loadPlan(ctx context.Context, id string) (*plan, error) {
	rec, err := s.store.Get(ctx, plansPrefix+id, coordinator.ReadOptions{})
	if err != nil {
		return nil, err
	}
	var stored storedPlan
	if err := json.Unmarshal(rec.Value, &stored); err != nil {
		return nil, fmt.Errorf("decode the plan of rollout %s: %w", id, err)
	}
	p := &plan{description: stored.description, id: id, position: map[string]int{},
		layer: overlay.NewLayer(rec.Known(), stored.Changes)}
	for i, name := range p.Machines {
		p.position[strings.ToLower(name)] = i
	}
	for _, c := range stored.Changes {
		p.keys = append(p.keys, c.Key)
	}
	return p, nil
}

// isKnownTo reports whether a client may read the plan's folder or one of its keys, and so may learn the folder's name.
func (p *plan) isKnownTo(ctx context.Context, c guard.Client) (bool, error) {
	if _, err := c.Prefix(ctx, guard.Read, p.Folder); !guard.IsDenied(err) {
		return err == nil, err
	}
	readable, err := c.Readable(ctx, p.keys)
	return len(readable) > 0, err
}

// A phase says how far a rollout has come for one machine. The machine has to read the folder in each phase. That
// shows that it uses its own address, that it has got the change, and that its client has survived the change.
type phase string

const (
	listed  phase = "listed"
	reached phase = "reached"
	held    phase = "held"
)

// A stage is one machine's part in a rollout at one time.
type stage struct {
	plan     *plan
	position int
	phase    phase
}

func (r running) stageAt(position int) stage {
	switch {
	case position < r.Held:
		return stage{r.plan, position, held}
	case position < r.Reached:
		return stage{r.plan, position, reached}
	}
	return stage{r.plan, position, listed}
}

func (st stage) noteFolder() string { return notesPrefix + st.plan.id + "/" + string(st.phase) + "/" }

func (st stage) noteKey() string { return fmt.Sprintf("%s%06d", st.noteFolder(), st.position) }

func (st stage) isNoted() bool {
	stored, _ := st.plan.notes.Load(st.noteKey())
	return stored == true
}

// note records that a machine has read the folder in its present phase, unless another request is doing that.
func (s *Server) note(ctx context.Context, st stage) error {
	key := st.noteKey()
	if _, taken := st.plan.notes.LoadOrStore(key, false); taken {
		return nil
	}
	if _, err := s.store.Put(context.WithoutCancel(ctx), record.Record{Key: key, Expires: st.plan.expires()}); err != nil {
		st.plan.notes.Delete(key)
		return err
	}
	st.plan.notes.Store(key, true)
	return nil
}

// silent returns the positions of the machines that have no note for their present phase.
func (s *Server) silent(ctx context.Context, r running) (positions []int, _ error) {
	var scanned phase
	for i := range r.Machines {
		st := r.stageAt(i)
		if !st.isNoted() && st.phase != scanned { // another gateway may have stored this note, and later ones
			scanned = st.phase
			scan := kv.Scanner{From: s.store, Prefix: st.noteFolder()}
			if i > 0 {
				scan.After = stage{r.plan, i - 1, st.phase}.noteKey()
			}
			for page, err := range scan.Pages(ctx) {
				if err != nil {
					return nil, err
				}
				for _, k := range page.Keys {
					r.notes.Store(k.Key, true)
				}
			}
		}
		if !st.isNoted() {
			positions = append(positions, i)
		}
	}
	return positions, nil
}
