// Package preflight checks whether a bulk job fits into the memory and the disks of the nodes, and serves that check as
// POST /room. It reserves nothing. Package capacity describes the jobs. Start reading at Nodes.Check.
//
// history.go has the same kind of check for history, POST /history-room.
package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/httpapi"
	"ringkv/hashring"
	"ringkv/hashring/base/cached"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

const (
	nodeTimeout  = time.Second // a node that takes longer to answer counts as having room
	maxNamed     = 5           // shortfalls that an error names
	maxBody      = 512 << 10   // enough for all slots
	maxSlotBytes = 1 << 50     // so that no sum overflows
	reserveShare = 10          // a node's reserve and its uncompacted records grow with its data, by about one part in so many
)

// Marked returns r with the context of a bulk job if it has capacity.BulkHeader, and otherwise r.
func Marked(r *http.Request) *http.Request {
	if r.Header.Get(capacity.BulkHeader) == "" {
		return r
	}
	return r.WithContext(coordinator.WithBulk(r.Context()))
}

// Nodes asks the nodes for their room. It is safe for concurrent use.
type Nodes struct {
	view        func() *placement.View
	coordinator *coordinator.Coordinator
	last        *cached.Value[struct{}, survey]
}

// A survey has the conditions of the nodes that have answered, by id.
type survey struct {
	began      time.Time
	conditions map[string]*wire.Condition
}

// New returns the Nodes of a cluster. view returns nil until a placement is known.
func New(view func() *placement.View, c *coordinator.Coordinator) *Nodes {
	return &Nodes{view, c, cached.New[struct{}, survey](0)}
}

// Check returns a problem with the outcome FolderStopped if the nodes lack the room for a job. If n is nil, all jobs fit.
func (n *Nodes) Check(ctx context.Context, need capacity.Need) error {
	if n == nil || len(need) == 0 {
		return nil
	}
	view, arrived := n.view(), time.Now()
	if view == nil {
		return httpapi.NoRing.WithDetail("the gateway doesn't know the nodes yet: try again")
	}
	found := n.last.Get(ctx, struct{}{}, func(_ context.Context, previous survey) survey {
		if previous.began.After(arrived) { // the checks that have waited together share one survey
			return previous
		}
		return n.ask(view)
	})
	lacking := shortfalls(need, view.Replicas, found.conditions)
	if len(lacking) == 0 {
		return ctx.Err()
	}
	return httpapi.FolderStopped.WithDetail("the keys don't fit: " + humantext.FirstFew(lacking, maxNamed) +
		". Give these nodes more room, or add nodes: ringkv status shows what is free")
}

// ask surveys the nodes.
func (n *Nodes) ask(view *placement.View) survey {
	began := time.Now()
	return survey{began, n.coordinator.Copies(view, nodeTimeout).Conditions}
}

// shortfalls says what each node lacks, in the order of their ids. As for a single write, one replica without memory is
// a reason to refuse, and disks are only if they leave some slot without a majority.
func shortfalls(need capacity.Need, replicasOf func(slot int) []placement.Replica,
	conditions map[string]*wire.Condition) (lacking []string) {
	shares := map[string]capacity.Bytes{}
	for slot, bytes := range need {
		for _, replica := range replicasOf(slot) {
			shares[replica.ID] = shares[replica.ID].Plus(bytes)
		}
	}
	lacks := map[string]capacity.Bytes{}
	for id, share := range shares {
		lacks[id] = lackOf(conditions[id], share)
	}
	disksRefuse := false
	for slot := range need {
		replicas, withRoom := replicasOf(slot), 0
		for _, replica := range replicas {
			if conditions[replica.ID] != nil && lacks[replica.ID].Disk <= 0 {
				withRoom++
			}
		}
		disksRefuse = disksRefuse || withRoom <= len(replicas)/2
	}
	for _, id := range slices.Sorted(maps.Keys(lacks)) {
		if bytes := lacks[id].Memory; bytes > 0 {
			lacking = append(lacking, fmt.Sprintf("%s lacks %s of memory for keys", id, humantext.Size(bytes)))
		}
		if bytes := lacks[id].Disk; bytes > 0 && disksRefuse {
			lacking = append(lacking, fmt.Sprintf("%s lacks %s of disk space", id, humantext.Size(bytes)))
		}
	}
	return lacking
}

// lackOf returns by how much a share exceeds the room of a node, as far as the node has reported that. c may be nil.
//
// Deleted keys count as room: a key takes the place of its own tombstone, and a full node soon collects the others. A
// tombstone takes about as much of the disk as of the memory.
func lackOf(c *wire.Condition, share capacity.Bytes) (lack capacity.Bytes) {
	if c == nil || c.Growth == nil {
		return lack
	}
	if share.Memory > 0 && c.Growth.Memory != (placement.Room{}) {
		lack.Memory = share.Memory - c.Growth.Memory.Free - c.Growth.Deleted
	}
	if c.DiskSize > 0 {
		lack.Disk = share.Disk + share.Disk/reserveShare - c.Room.Free - c.Growth.Deleted
	}
	return lack
}

// Mount adds POST /room, after the routes of /kv/. It needs no permission on any key, since /cluster shows the same room.
func (n *Nodes) Mount(router *httpapi.Router) {
	handleCheck(router, "/room", func(w http.ResponseWriter, r *http.Request, body []byte) error {
		need, err := parseNeed(body)
		if err != nil {
			return httpapi.BadRequest.WithDetail(fmt.Sprintf(`the body must be like {"17":{"memory":240,"disk":300}}: %.200s`, err))
		}
		if err := n.Check(r.Context(), need); err != nil {
			return err
		}
		return httpapi.RawJSON(w, http.StatusOK, []byte(`{"success":true}`+"\n"))
	})
}

// handleCheck adds a route that takes a POST from any valid token, and calls check with its body.
func handleCheck(router *httpapi.Router, path string, check func(w http.ResponseWriter, r *http.Request, body []byte) error) {
	router.Handle(http.MethodPost, path, func(w http.ResponseWriter, r *http.Request) error {
		if _, err := router.ValidGuard(r); err != nil {
			return err
		}
		memory := router.Values().OpenFor(r.Context())
		defer memory.Close()
		body, err := router.Values().ReadBatch(memory, w, r, min(maxBody, router.Values().MaxInflight))
		if err != nil {
			return err
		}
		return check(w, r, body)
	})
}

func parseNeed(body []byte) (need capacity.Need, _ error) {
	if err := json.Unmarshal(body, &need); err != nil {
		return nil, err
	}
	for slot, bytes := range need {
		switch {
		case slot < 0 || slot >= hashring.Slots:
			return nil, fmt.Errorf("there is no slot %d", slot)
		case max(bytes.Memory, bytes.Disk) > maxSlotBytes, min(bytes.Memory, bytes.Disk) < -maxSlotBytes:
			return nil, fmt.Errorf("the bytes of slot %d are out of range", slot)
		}
	}
	return need, nil
}
