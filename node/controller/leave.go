package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

const leaveEvery = time.Second // how often a node that leaves looks how far the others have come

// Leaving is how far a node has come in leaving the cluster for good. First it is taken out of the
// placement. Then it goes on serving the nodes that take over its data, until all of them have it.
type Leaving struct {
	State      string   `json:"state"`                // "asked", "handing over" or "left"
	Generation uint64   `json:"generation,omitempty"` // the first generation without this node
	Waiting    []string `json:"waiting"`              // nodes that have to catch up first
	Detail     string   `json:"detail"`               // the state as a sentence
}

var askedToLeave = Leaving{
	State: "asked", Waiting: []string{}, Detail: "this node is about to leave the placement",
}

// Leaving returns how far this node has come in leaving, nil if it wasn't asked to.
func (c *Controller) Leaving() *Leaving {
	if c == nil {
		return nil
	}
	return c.leaving.Load()
}

// Left is closed once the other nodes hold all that this one held: it may stop.
func (c *Controller) Left() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.left
}

// Leave makes this node leave, and returns how far that is. A restart goes on with it. The error is
// a *Refusal, or says why Consul or the disk failed; then nothing has begun.
func (c *Controller) Leave(ctx context.Context) (*Leaving, error) {
	select {
	case c.asking <- struct{}{}: // one at a time; the next one finds that it has begun
		defer func() { <-c.asking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if at := c.Leaving(); at != nil {
		return at, nil
	}
	s, err := c.gather(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.mayLeave(c.o.ID, c.o.Disk); err != nil {
		return nil, err
	}
	if err := s.checkRoomToLeave(c.o.ID); err != nil {
		return nil, err
	}
	if err := c.o.Remember(false); err != nil {
		return nil, fmt.Errorf("remember in the data directory that this node leaves: %w", err)
	}
	c.o.Log.Info("node leaves the cluster for good")
	c.leaving.Store(&askedToLeave)
	return &askedToLeave, nil
}

// leaveStep does the next thing that leaving takes, if there is one.
func (c *Controller) leaveStep(ctx context.Context) {
	before := c.Leaving()
	if before == nil || before.State == "left" {
		return
	}
	at := c.leaveFurther(ctx)
	if at.Detail != before.Detail {
		c.o.Log.Info("leaving", "state", at.State, "detail", at.Detail)
	}
	c.leaving.Store(&at)
	if at.State == "left" {
		close(c.left)
	}
}

func (c *Controller) leaveFurther(ctx context.Context) Leaving {
	at := askedToLeave
	doc := c.o.Own()
	if doc == nil || !doc.HasLeft(placement.Identity(c.o.ID, c.o.Disk)) {
		if c.leavingSince.IsZero() {
			c.leavingSince = time.Now()
		}
		leave := func(s *state) (*placement.Document, error) {
			if ids := s.mayCopy(c.o.ID); len(ids) > 0 && s.waitsForBackfills(c.leavingSince) {
				return nil, later("these nodes have to backfill history first: %s", names(ids))
			}
			return s.leave(c.o.ID, c.o.Disk)
		}
		if err := c.change(ctx, leave); err != nil {
			at.Detail = "can't be taken out of the placement yet: " + err.Error()
		}
		return at
	}
	at.State, at.Generation = "handing over", doc.Generation
	behind, backfilling := c.behindOn(ctx, doc)
	if at.Waiting = behind; len(at.Waiting) > 0 {
		at.Detail = fmt.Sprintf("%d of %d nodes have to catch up with generation %d first",
			len(at.Waiting), len(doc.Nodes), doc.Generation)
		return at
	}
	if len(backfilling) > 0 {
		at.Waiting = backfilling
		at.Detail = "some nodes have to backfill history from this one first"
		return at
	}
	if err := c.o.Remember(true); err != nil { // it would start again after that
		at.Detail = "can't remember in the data directory that this node has left: " + err.Error()
		return at
	}
	at.State, at.Detail = "left", "the other nodes hold all that this one held"
	return at
}

// behindOn returns the nodes of doc that haven't caught up with it or don't answer, and those that have yet to
// backfill history.
func (c *Controller) behindOn(ctx context.Context, doc *placement.Document) (behind, backfilling []string) {
	var nodes []placement.Member
	if snap := c.o.Members.Snapshot(); snap != nil {
		nodes = slices.DeleteFunc(snap.Answering(),
			func(m placement.Member) bool { return !doc.Has(m.ID, m.Disk) })
	}
	answers := nodeclient.AskAll(ctx, nodes, c.o.Progress)
	behind = []string{}
	for _, n := range doc.Nodes {
		if p, ok := answers[n.ID]; !ok || !p.CaughtUp(doc) {
			behind = append(behind, n.ID)
		} else if p.CopiesPast {
			backfilling = append(backfilling, n.ID)
		}
	}
	return behind, backfilling
}

// leave proposes the placement without a node that leaves; nil if that is done.
func (s *state) leave(id, disk string) (*placement.Document, error) {
	identity := placement.Identity(id, disk)
	if s.stored != nil && s.stored.HasLeft(identity) {
		return nil, nil
	}
	if err := s.mayLeave(id, disk); err != nil {
		return nil, err
	}
	switch {
	case s.uncertain():
		return nil, later("Consul was out of reach within the last minute")
	case s.behind():
		return nil, later("Consul has lost the latest placement, which has to be restored first")
	case s.busy():
		return nil, later("these nodes have to catch up with generation %d first: %s",
			s.stored.Generation, names(s.catchingUp()))
	case len(s.roomUnknown) > 0:
		return nil, later("%s", s.silentOnRoom())
	}
	if err := s.checkRoomToLeave(id); err != nil {
		return nil, err
	}
	base := s.trimmed()
	return placement.NextLeft(base, without(base.Nodes, id), []string{identity}, id+" leaves")
}

// mayLeave says what an operator has to do before the node can leave.
func (s *state) mayLeave(id, disk string) error {
	switch {
	case s.stored == nil:
		return later("there is no placement in Consul yet")
	case s.stored.HasLeft(placement.Identity(id, disk)):
		return nil
	case !s.stored.Has(id, disk):
		return refuse("node %s isn't part of the placement and holds nothing: stop it instead", id)
	}
	others := 0
	for _, c := range s.present {
		if c.ID != id && s.stored.Has(c.ID, c.Disk) {
			others++
		}
	}
	if others < s.stored.Replicas {
		return refuse("only %d other nodes of the placement answer, and each key has %d copies: "+
			"start another node first, and ask again once it joined", others, s.stored.Replicas)
	}
	return nil
}
