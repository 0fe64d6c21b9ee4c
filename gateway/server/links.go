package server

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/server/internal/status"
	"ringkv/hashring"
	"ringkv/hashring/base/cached"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/wire"
)

// This file finds the nodes that the gateway can't use, and tells its own faults from those that all gateways share. It
// goes by the connections that requests take, so the cause of a fault doesn't matter. A fault is the gateway's own if
// the node refuses it, or if a witness says that the node answers. Witnesses are the nodes that the gateway does reach.

const (
	maxWitnesses = 3
	// testimonyTTL is how long the witnesses' answers are reused. Thousands of gateways may ask during an outage.
	testimonyTTL = 3 * time.Second
	// checksLag is how long the checks of a dead machine may go on passing, until Consul's gossip has noticed.
	checksLag = 30 * time.Second
)

// witnesses asks nodes what they see of the cluster, and caches the conclusions.
type witnesses struct {
	nodes    *nodeclient.Client
	survey   func(*placement.View, time.Duration) coordinator.Copies // coordinator.Coordinator.Copies
	running  *cached.Value[*placement.View, map[string]bool]         // the result of runningNodes
	outdated *cached.Value[*placement.View, bool]                    // the result of missesPlacement
}

func newWitnesses(b backends) witnesses {
	return witnesses{b.nodes, b.coordinator.Copies, cached.New[*placement.View, map[string]bool](testimonyTTL),
		cached.New[*placement.View, bool](membership.GatewayRoutine)} // an outage of Consul may last for long
}

// links are the state of the gateway's connections to the nodes of one view.
type links struct {
	view    *placement.View
	usable  map[string]bool        // the nodes that are connected, or that it is trying for the first time
	outages map[string]wire.Outage // the other nodes' outages, except for those known to be down
}

// links connects to the nodes, so that the gateway finds out about a fault before its first request.
func (g *gateway) links(ctx context.Context, view *placement.View) links {
	isDown := map[string]bool{}
	for _, m := range view.Members() {
		isDown[m.ID] = m.Failing && m.Silent
	}
	addrs := map[string]string{}
	for _, n := range append(view.Nodes(), view.Down()...) {
		if n.Addr != "" && !isDown[n.ID] {
			addrs[n.ID] = n.Addr
		}
	}
	l := links{view: view, usable: map[string]bool{}, outages: g.Pool.Outages(ctx, addrs)}
	for id := range addrs {
		if l.outages[id].Err == nil {
			l.usable[id] = true
		}
	}
	return l
}

// slotsWithQuorum counts the slots for which the usable nodes and those in more make a quorum. A quorum of 0 means a
// majority.
func (l links) slotsWithQuorum(quorum int, more []string) (slots int) {
	for slot := range hashring.Slots {
		replicas, left := l.view.Replicas(slot), 0
		for _, r := range replicas {
			if l.usable[r.ID] || slices.Contains(more, r.ID) {
				left++
			}
		}
		if left >= max(len(replicas)/2+1, min(quorum, len(replicas))) {
			slots++
		}
	}
	return slots
}

// hasLasted reports whether each outage has lasted that long.
func (l links) hasLasted(d time.Duration) bool {
	for _, o := range l.outages {
		if time.Since(o.Since) < d {
			return false
		}
	}
	return true
}

// mayHaveStandIn reports whether some usable node may answer stale reads in place of a quorum. This gateway must have
// seen it pass its checks while the last other node went down.
func (l links) mayHaveStandIn() bool {
	var lost time.Time
	for _, n := range l.view.Down() {
		if !l.usable[n.ID] && n.Since.After(lost) {
			lost = n.Since
		}
	}
	for slot := range hashring.Slots {
		set := l.view.ReplicaSet(slot)
		for _, identity := range set.Nodes {
			if l.usable[placement.NodeID(identity)] &&
				(lost.IsZero() || l.view.PassedWhileWritable(identity, set, lost.Add(-time.Nanosecond))) {
				return true
			}
		}
	}
	return false
}

// ownFaults returns the nodes that run, and that this gateway can't use.
func (g *gateway) ownFaults(ctx context.Context, l links) status.OwnFaults {
	faults := status.OwnFaults{Refusals: map[string]string{}, Unreached: map[string]string{}}
	// Witnesses need time to notice that a node has died: if they have no cause for doubt, they probe one node a second.
	noticedAfter := time.Duration(2+len(l.view.Members())) * time.Second
	for _, m := range l.view.Members() {
		switch o := l.outages[m.ID]; {
		case o.Err == nil, o.Unready:
		case errors.Is(o.Err, wire.ErrNodeFull):
			faults.Full = append(faults.Full, m.ID)
		case o.Refusal != "" && !m.Silent: // otherwise a node of another cluster may have taken its address
			faults.Refusals[m.ID] = o.Refusal
			if errors.Is(o.Err, wire.ErrUnlisted) {
				faults.Unlisted = append(faults.Unlisted, m.ID)
			}
		case time.Since(o.Since) >= noticedAfter && g.runningNodes(ctx, l)[m.ID]:
			faults.Unreached[m.ID] = o.Err.Error()
		}
	}
	return faults
}

// runningNodes returns the nodes that run according to the witnesses. Consul's checks count only if no key has a quorum
// anyway: they go on passing for a while after a machine has died, and that must not take all gateways out of use.
func (g *gateway) runningNodes(ctx context.Context, l links) map[string]bool {
	return g.witnesses.running.Get(ctx, l.view, func(ctx context.Context, previous map[string]bool) map[string]bool {
		ctx, cancel := context.WithTimeout(ctx, readinessTimeout)
		defer cancel()
		rosters := g.askWitnesses(ctx, l)
		trustsChecks := g.Consul != nil && g.Source.Trouble() == nil && (len(l.usable) == 0 || l.hasLasted(checksLag)) &&
			l.slotsWithQuorum(g.cfg.writeQuorum, nil) == 0 && status.CheckConsul(ctx, g.Program) == nil
		if len(rosters) == 0 && !trustsChecks && len(l.usable) > 0 {
			return previous
		}
		running := map[string]bool{}
		for _, m := range l.view.Members() {
			answers := len(rosters) > 0
			for _, roster := range rosters {
				n, _ := roster.Node(m.ID, m.Disk)
				answers = answers && n.Answers
			}
			running[m.ID] = answers || (trustsChecks && !m.Failing)
		}
		return running
	})
}

// missesPlacement reports whether keys fail while the nodes have a later placement, of which Consul hasn't told this
// gateway. Its connections don't show that, since it doesn't know the new nodes.
func (g *gateway) missesPlacement(ctx context.Context, l links) bool {
	if g.Source.Trouble() == nil {
		return false
	}
	return g.witnesses.outdated.Get(ctx, l.view, func(ctx context.Context, previous bool) bool {
		ctx, cancel := context.WithTimeout(ctx, readinessTimeout/2)
		defer cancel()
		rosters := g.askWitnesses(ctx, l)
		for _, roster := range rosters {
			if roster.Generation > l.view.Generation() {
				return g.witnesses.survey(l.view, readinessTimeout/2).Silent > 0
			}
		}
		return previous && len(rosters) == 0
	})
}

// askWitnesses returns the rosters of a few usable nodes, by id.
func (g *gateway) askWitnesses(ctx context.Context, l links) map[string]membership.Roster {
	asked := slices.DeleteFunc(slices.Clone(l.view.Members()), func(m placement.Member) bool { return !l.usable[m.ID] })
	rand.Shuffle(len(asked), func(i, j int) { asked[i], asked[j] = asked[j], asked[i] })
	return nodeclient.AskAll(ctx, asked[:min(len(asked), maxWitnesses)], g.witnesses.nodes.Roster)
}
