package canary

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/planview"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/protocol/record"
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

	Warnings map[string][]string `json:"warnings,omitempty"`
}

func (d *description) expires() int64 { return d.Began.Add(maxAge + rollout.Lease).Unix() }

func (d *description) status(e entry) rollout.Status {
	return rollout.Status{ID: e.ID, Folder: d.Folder, Service: d.Service, Machines: len(d.Machines), Waves: d.Waves,
		Progress: e.Progress, Began: d.Began}
}

// A storedPlan is the value of a plan's key.
type storedPlan struct {
	description
	Changes []planview.Change `json:"changes"` // sorted by key
}

// A plan is a storedPlan as a gateway keeps it.
type plan struct {
	description
	id       string
	version  record.Version // with which clients see the planned values
	position map[string]int // each machine's index in Machines, by its name in lower case
	keys     []string       // the planned names, which only package authz may pass to a client
	layer    planview.Layer
	deleted  rollout.KeySet
	digests  []uint64
	notes    notebook
}

func (s *Server) storePlan(ctx context.Context, id string, p storedPlan) error {
	value, _ := json.Marshal(p) // never fails for this type
	_, err := s.store.Put(ctx, record.Record{Key: plansPrefix + id, Value: value, Expires: p.expires()})
	return err
}

// startTime is how long after its plan a rollout enters the table at the latest.
const startTime = 10 * time.Second

// DeletePlan deletes the plan with that key, which would otherwise stay for a day, unless its rollout is running or may be
// about to.
func (s *Server) DeletePlan(ctx context.Context, key string) (isRunning bool, _ error) {
	now := s.now()
	table, err := s.refresh(ctx)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(table, func(r running) bool { return plansPrefix+r.ID == key }) {
		return true, nil
	}
	_, _, err = s.store.Change(ctx, key, func(held record.Record) *record.Record {
		if !held.Exists() || now.Sub(held.Known().Time()) < startTime {
			return nil
		}
		return &record.Record{Key: key, Deleted: true}
	})
	return false, err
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
	p := &plan{description: stored.description, id: id, version: rec.Known(), position: map[string]int{},
		layer: planview.NewLayer(rec.Known(), stored.Changes), digests: digestsOf(stored.Changes),
		notes: notebook{machines: make([]evidence, len(stored.Machines)), unsaved: map[stage]bool{},
			readOnce: map[stage]rollout.KeySet{}}}
	for i, name := range p.Machines {
		p.position[strings.ToLower(name)] = i
	}
	for i, c := range stored.Changes {
		if p.keys = append(p.keys, c.Key); c.Deleted {
			p.deleted.Add(i)
		}
	}
	return p, nil
}

// mayKnow reports whether a client may read a plan's folder or one of its keys, and so may learn the folder's name.
func mayKnow(ctx context.Context, c authz.Client, folder string, keys []string) (bool, error) {
	if _, err := c.Prefix(ctx, authz.Read, folder); !authz.IsDenied(err) {
		return err == nil, err
	}
	readable, err := c.Readable(ctx, keys)
	return len(readable) > 0, err
}

// allKeys returns the positions of all planned keys.
func (p *plan) allKeys() (keys rollout.KeySet) {
	for i := range p.keys {
		keys.Add(i)
	}
	return keys
}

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
