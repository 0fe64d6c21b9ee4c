package program

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/internal/instances"
	"ringkv/gateway/nodeclient"
	"ringkv/hashring"
	"ringkv/hashring/capability"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
	"ringkv/hashring/registry"
)

// This file decides whether the cluster may use locks and intents: only if no program is too old
// for them.
//
//	a node is old, or was when last seen           no
//	else, a node has stored locks already          yes: it was decided before, and nodes enforce it
//	else, a node of the placement was never seen   no, unless the placement has its version
//	else, Consul lists a running old gateway       no
//	else                                           yes
//
// The first line comes from the view, and always applies. The others take requests, which are made
// on demand, and never again after a yes. A program also asks Consul at its start. That answer stands in
// if Consul gives none later, so that the cluster's first transaction doesn't depend on Consul.

const (
	recheckAfter   = time.Second     // how long a no, or an error, is cached
	checkTimeout   = 2 * time.Second // for asking the nodes, and again for asking Consul
	nodesAskedOnce = 16              // nodes that are asked at a time

	confirmTimeout = 500 * time.Millisecond // for asking Consul if its last answer had no old gateway
	maxAskPause    = 15 * time.Second       // between the tries of askAhead
)

// Outdated returns the function for consulkv.Options.Outdated. Call it after Follow.
func (p *Program) Outdated() func(context.Context) (string, error) {
	if p.versions == nil {
		p.versions = p.newVersionCheck()
	}
	return p.versions.outdated
}

func (p *Program) newVersionCheck() *versionCheck {
	nodes := nodeclient.New(p.Dial)
	c := &versionCheck{view: p.Source.View, turn: make(chan struct{}, 1),
		isSilent: p.Pool.Silent,
		hasLocks: func(ctx context.Context, m placement.Member) bool {
			var status struct {
				Locks bool `json:"locks_used"`
			}
			return nodes.Status(ctx, m, &status) == nil && status.Locks
		},
		oldGateway: func(context.Context) (string, error) { return "", nil },
	}
	if p.Consul != nil {
		c.oldGateway = func(ctx context.Context) (string, error) {
			return oldGateway(ctx, p.Consul.Client, GatewayService(p.Service))
		}
		p.Go(askAhead(c.askConsulAhead))
		p.Go(askAhead(func(context.Context) bool { return p.Datacenter() != "" })) // for requests with ?dc=
	}
	return c
}

// askAhead returns a task that calls ask until it reports success. It is for answers of Consul that
// requests would otherwise have to fetch, perhaps during an outage.
func askAhead(ask func(context.Context) bool) func(context.Context) error {
	return func(ctx context.Context) error {
		backoff := poll.Backoff{First: recheckAfter, Last: maxAskPause, Random: rand.Float64}
		for ctx.Err() == nil && !ask(ctx) {
			poll.Pause(ctx, backoff.Next())
		}
		return nil
	}
}

// A versionCheck finds programs that are too old for locks. It is safe for concurrent use.
type versionCheck struct {
	view       func() *placement.View
	isSilent   func(node string) bool                       // wire.Pool.Silent
	hasLocks   func(context.Context, placement.Member) bool // false if the node doesn't answer
	oldGateway func(context.Context) (string, error)        // a sentence about one; "" for none

	nodes  atomic.Pointer[nodeVersions]
	passed atomic.Bool // ask has said yes
	// noOldGateway says that Consul's last answer had no old gateway.
	noOldGateway atomic.Bool

	turn  chan struct{} // held while asking; guards the rest
	asked time.Time     // when ask last returned
	why   string
	err   error
}

// nodeVersions is what one view says against locks, in sentences.
type nodeVersions struct {
	view         *placement.View
	old, unknown string
}

func (c *versionCheck) outdated(ctx context.Context) (string, error) {
	view := c.view()
	if view == nil {
		return "", errors.New("no nodes are known yet: wait until they pass checks, or see /health-check")
	}
	nodes := c.nodes.Load()
	if nodes == nil || nodes.view != view {
		nodes = versionsOf(view)
		c.nodes.Store(nodes)
	}
	if nodes.old != "" || c.passed.Load() {
		return nodes.old, nil
	}
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return nodes.unknown, ctx.Err()
	}
	if !c.passed.Load() && time.Since(c.asked) >= recheckAfter {
		// Other requests get this answer too, so it doesn't end with this request's context.
		c.why, c.err = c.ask(context.WithoutCancel(ctx), nodes)
		c.asked = time.Now()
		c.passed.Store(c.why == "" && c.err == nil)
	}
	return c.why, c.err
}

func versionsOf(view *placement.View) *nodeVersions {
	v := &nodeVersions{view: view}
	note := func(id string, version int) {
		switch {
		case version == 0 && v.unknown == "":
			v.unknown = fmt.Sprintf("node %s is down, and may be too old: start it, or remove it "+
				"from the cluster", id)
		case version != 0 && version < capability.Locks && v.old == "":
			v.old = fmt.Sprintf("node %s is too old, or runs with -format 4: upgrade it, or restart "+
				"it without that flag", id)
		}
	}
	for _, n := range slices.Concat(view.Nodes(), view.Down()) {
		if known := view.Document().Wire; n.Wire == 0 && known >= capability.Locks {
			n.Wire = known // it was down before this program started, and the controller has seen it
		}
		note(n.ID, n.Wire)
	}
	for _, m := range view.Members() { // also nodes that are joining or leaving
		if m.Passing() && m.Wire != 0 {
			note(m.ID, m.Wire)
		}
	}
	return v
}

// ask decides for a cluster in which no node is known to be old.
func (c *versionCheck) ask(ctx context.Context, nodes *nodeVersions) (string, error) {
	if c.anyHasLocks(ctx, nodes.view) {
		return "", nil
	}
	if nodes.unknown != "" {
		return nodes.unknown, nil
	}
	if !c.noOldGateway.Load() {
		return c.askConsul(ctx, checkTimeout)
	}
	why, _ := c.askConsul(ctx, confirmTimeout) // without an answer, the last one counts
	return why, nil
}

// askConsul is oldGateway, whose answer it remembers.
func (c *versionCheck) askConsul(ctx context.Context, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	why, err := c.oldGateway(ctx)
	if err == nil {
		c.noOldGateway.Store(why == "")
	}
	return why, err
}

// askConsulAhead reports whether a request could do without Consul from now on.
func (c *versionCheck) askConsulAhead(ctx context.Context) bool {
	if !c.passed.Load() {
		_, _ = c.askConsul(ctx, checkTimeout) // a request that needs the answer reports the error
	}
	return c.passed.Load() || c.noOldGateway.Load()
}

// anyHasLocks reports whether a node says that it has ever stored a lock or promised an intent. It doesn't ask
// nodes that are known to be slow: a lock is stored on a majority.
func (c *versionCheck) anyHasLocks(ctx context.Context, view *placement.View) bool {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var found atomic.Bool
	var asking errgroup.Group
	asking.SetLimit(nodesAskedOnce)
	for _, n := range view.Nodes() {
		if c.isSilent(n.ID) {
			continue
		}
		m := placement.Member{Member: hashring.Member{ID: n.ID}, Disk: n.Disk, Addr: n.Addr}
		asking.Go(func() error {
			if ctx.Err() == nil && c.hasLocks(ctx, m) {
				found.Store(true)
				cancel()
			}
			return nil
		})
	}
	_ = asking.Wait() // none returns an error
	return found.Load()
}

// oldGateway returns a sentence about a registered gateway that names no wire version, or "". One
// that fails only one of its checks counts too: it may still serve.
func oldGateway(ctx context.Context, client *api.Client, service string) (string, error) {
	query := api.QueryOptions{Filter: fmt.Sprintf("%q not in Service.Meta", registry.WireMeta)}
	old, hidden, err := instances.Running(ctx, client, service, query)
	if err != nil {
		return "", fmt.Errorf("ask Consul whether all gateways know locks: %w", err)
	}
	for _, e := range old {
		if e.Node != nil {
			return fmt.Sprintf("gateway %s on %s is too old: upgrade it or, if it is gone, deregister "+
				"it from Consul", e.Service.ID, e.Node.Node), nil
		}
	}
	if hidden {
		return "", fmt.Errorf("can't tell whether all gateways know locks: ringkv's own Consul token "+
			`needs service %q { policy = "read" } and node_prefix "" { policy = "read" }`, service)
	}
	return "", nil
}
