package controller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// A Load is what a node says of its disk and its memory.
type Load struct {
	Bytes int64  `json:"bytes"`           // size of its current records
	Slots int    `json:"slots_owned"`     // how many slots it is a replica of
	Free  *int64 `json:"disk_free_bytes"` // nil if it doesn't say
	Room  *int64 `json:"room_bytes"`      // bytes that it can take before its disk is full; nil if it doesn't say
	Rate  int64  `json:"move_rate"`       // bytes a second that it copies at most; 0 if it doesn't say
	Past  bool   `json:"history_copying"` // history backfill is in progress

	MemoryFree int64 `json:"memory_free_bytes"` // memory that is left for keys
	MemorySize int64 `json:"memory_size_bytes"` // memory for keys; 0 if it doesn't say

	Unrepaired int `json:"unrepaired"` // damaged records that haven't been replaced yet
}

// A Plan says what it would take for a node to leave.
type Plan struct {
	Bytes   int64   `json:"bytes"`   // bytes that other nodes would copy
	Seconds int64   `json:"seconds"` // estimated duration
	Room    bool    `json:"room"`    // the other nodes have enough disk space and memory
	Nodes   []Taker `json:"nodes"`
	Detail  string  `json:"detail"` // the plan as a sentence
}

// A Taker is a node that would take over a part of the data.
type Taker struct {
	ID    string `json:"id"`
	Bytes int64  `json:"bytes"`
	Free  *int64 `json:"free_bytes"` // on its disk; null if it doesn't say
}

// usualRate is the default of -move-rate, for nodes that don't say theirs.
const usualRate = 20 << 20

// Plan says what Leave would take. It changes nothing, and fails where Leave would.
func (c *Controller) Plan(ctx context.Context) (*Plan, error) {
	s, err := c.gather(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.mayLeave(c.o.ID, c.o.Disk); err != nil {
		return nil, err
	}
	self := placement.Identity(c.o.ID, c.o.Disk)
	if s.stored.HasLeft(self) {
		return nil, refuse("this node is leaving already: see /status")
	}
	next, err := placement.NextLeft(s.stored, without(s.stored.Nodes, c.o.ID), []string{self}, "plan")
	if err != nil {
		return nil, err
	}
	snap := c.o.Members.Snapshot()
	return newPlan(c.o.ID, s.stored, next, nodeclient.AskAll(ctx, snap.Answering(), c.o.Load)), nil
}

func without(nodes []placement.Node, id string) []placement.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n placement.Node) bool { return n.ID == id })
}

// newPlan compares the placement with the one without the node. All slots are taken for equally large.
func newPlan(id string, now, next *placement.Document, loads map[string]Load) *Plan {
	slots, before := map[string]int64{}, now.ReplicaSets() // that nodes take over, by identity
	for slot, set := range next.ReplicaSets() {
		for _, identity := range set.Nodes {
			if !before[slot].Has(identity) {
				slots[identity]++
			}
		}
	}
	p := &Plan{Room: true, Nodes: []Taker{}}
	var full, copying []string
	for _, short := range now.Shortfalls(next.Nodes, roomsOf(loads)) {
		full = append(full, short.ID)
	}
	for _, short := range now.Shortfalls(next.Nodes, memoriesOf(loads)) {
		full = append(full, short.ID+" (memory)")
	}
	for _, n := range next.Nodes {
		load := loads[n.ID]
		taker := Taker{ID: n.ID, Free: load.Free,
			Bytes: slots[placement.Identity(n.ID, n.Disk)] * loads[id].Bytes / int64(max(loads[id].Slots, 1))}
		rate := cmp.Or(load.Rate, usualRate)
		p.Bytes += taker.Bytes
		p.Seconds = max(p.Seconds, taker.Bytes/rate+1)
		if load.Past {
			copying = append(copying, n.ID)
		}
		p.Nodes = append(p.Nodes, taker)
	}
	p.Detail = fmt.Sprintf("%d other nodes copy %s, which takes about %s at their -move-rate",
		len(p.Nodes), humantext.Size(p.Bytes),
		strings.TrimPrefix(units.HumanDuration(time.Duration(p.Seconds)*time.Second), "About "))
	if p.Room = len(full) == 0; !p.Room {
		p.Detail += ". There is no room for it on " + strings.Join(full, ", ") +
			": add a node, or free some space first"
	}
	if len(copying) > 0 {
		p.Detail += ". It begins once history is backfilled on " + strings.Join(copying, ", ")
	}
	return p
}
