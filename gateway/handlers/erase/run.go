package erase

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

// An erasure goes in rounds, each of which asks all nodes. A node that is done may still copy the value from one that
// isn't, so only a later round in which no node finds anything proves that the value is gone.

const (
	// roundPause outlasts the caches of decisions in gateways, of which one fills the other.
	roundPause = 2 * record.DecisionCacheAge
	// patience is how long rounds are repeated for what ends by itself, such as an unfinished transaction.
	patience = 20 * time.Second
	// maxRounds bounds the rounds, if each finds another value.
	maxRounds = 30
	// nodeTimeout limits one request, in which a node may compact a segment on a slow disk.
	nodeTimeout = 2 * time.Minute
	// silentTimeout replaces it for a node that hasn't answered the gateway's probes. It may just have started.
	silentTimeout = 10 * time.Second
	// maxStall is how long a node may respond without advancing, because its compaction is far behind.
	maxStall = 10 * time.Minute
	// nodesAtOnce is the number of nodes that work at a time.
	nodesAtOnce = 64
	// maxNamed is the number of nodes that an error names.
	maxNamed = 5
)

// An erasureRun is the erasure of one key.
type erasureRun struct {
	Options
	agent    consulapi.Agent // has the client's token
	request  erasure.Request
	traces   traces
	versions atomic.Int64 // see erasure.Progress

	mu    sync.Mutex // guards nodes
	nodes map[string]erasure.NodeProgress
}

// A finding is what one round has learnt of one node.
type finding struct {
	rewrote bool
	problem string // empty if the node had no old value when it was done
	mayEnd  bool   // the problem is likely to end within seconds
}

// run returns nil once no node has an old value, and none can get one.
func (e *erasureRun) run(ctx context.Context) error {
	e.completeRequest(ctx)
	var deadline time.Time
	for round := 1; ; round++ {
		view := e.Nodes.View()
		if view == nil {
			return httpapi.NoRing.WithDetail("the gateway doesn't know the nodes yet: try again")
		}
		findings := e.round(ctx, view)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		rewrote := slices.ContainsFunc(findings, func(f finding) bool { return f.rewrote })
		hasProblem := slices.ContainsFunc(findings, func(f finding) bool { return f.problem != "" })
		hasLastingProblem := slices.ContainsFunc(findings, func(f finding) bool { return f.problem != "" && !f.mayEnd })
		if round == 1 || rewrote {
			deadline = time.Now().Add(patience)
		}
		switch {
		case round > 1 && !rewrote && !hasProblem && e.Nodes.View().Generation() == view.Generation():
			return nil
		case hasLastingProblem, time.Now().After(deadline), round == maxRounds:
			return e.incomplete()
		}
		poll.Pause(ctx, roundPause)
	}
}

// round lets each node erase what it has.
func (e *erasureRun) round(ctx context.Context, view *placement.View) []finding {
	nodes := nodesOf(view)
	e.mu.Lock()
	earlier := e.nodes
	e.nodes = map[string]erasure.NodeProgress{}
	for _, m := range nodes {
		e.nodes[m.ID] = erasure.NodeProgress{ID: m.ID, Files: earlier[m.ID].Files, Rewritten: earlier[m.ID].Rewritten}
	}
	e.mu.Unlock()
	findings := make([]finding, len(nodes))
	var asking errgroup.Group
	asking.SetLimit(nodesAtOnce)
	for i, m := range nodes {
		asking.Go(func() error {
			findings[i] = e.eraseOn(ctx, view, m)
			e.update(m.ID, func(n *erasure.NodeProgress) { n.Problem = findings[i].problem })
			return nil
		})
	}
	_ = asking.Wait() // the findings have the errors
	return findings
}

// nodesOf returns every node that may have data: those of the placement, those that it has evicted, and those that are
// registered outside of it. A node that is no longer registered has no address.
func nodesOf(view *placement.View) []placement.Member {
	byID := map[string]placement.Member{}
	for _, n := range slices.Concat(view.Document().Nodes, view.Evicted()) {
		byID[n.ID] = placement.Member{ID: n.ID}
	}
	for _, m := range view.Members() {
		// A node that has finished leaving deregisters. One that is still registered has died before that.
		identity := placement.Identity(m.ID, m.Disk)
		diedLeaving := view.Document().HasLeft(identity) && !m.Unlisted
		isGone := m.Silent && view.Document().Departed(identity) && !diedLeaving
		if !isGone {
			byID[m.ID] = m
		}
	}
	return slices.Collect(maps.Values(byID))
}

// eraseOn asks one node until it has searched all of its files.
func (e *erasureRun) eraseOn(ctx context.Context, view *placement.View, m placement.Member) (f finding) {
	const startIt = "start it, or see in ringkv status how to remove it if its disk is lost"
	if m.Addr == "" {
		return finding{problem: "it is down: " + startIt}
	}
	fewestLeft, advanced := -1, time.Now()
	for {
		report, err := e.ask(ctx, m)
		switch problem, isNodes := errors.AsType[*nodeclient.EraseError](err); {
		case err != nil && ctx.Err() != nil:
			return finding{problem: "the erasure was interrupted before this node was done"}
		case isNodes:
			return finding{problem: problem.Detail, mayEnd: problem.Temporary}
		case err != nil:
			return finding{problem: fmt.Sprintf("it is down or doesn't answer: %s. The error: %v", startIt, err)}
		}
		f.rewrote = f.rewrote || report.Rewritten > 0
		e.update(m.ID, func(n *erasure.NodeProgress) {
			n.Files, n.Left, n.Rewritten = report.Files, report.Left, n.Rewritten+report.Rewritten
		})
		if report.Left == 0 {
			f.problem, f.mayEnd = e.judge(ctx, view, report)
			return f
		}
		if fewestLeft < 0 || report.Left < fewestLeft || report.Rewritten > 0 {
			fewestLeft, advanced = report.Left, time.Now()
		} else if time.Since(advanced) > maxStall {
			return finding{problem: "its compaction is too far behind: try again with fewer writes"}
		}
	}
}

func (e *erasureRun) ask(ctx context.Context, m placement.Member) (erasure.Report, error) {
	timeout := nodeTimeout
	if m.Silent {
		timeout = silentTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return e.Nodes.Erase(ctx, m, &e.request)
}

// judge says why a node that is done may still have an old value, or get one. It deletes the plans of rollouts that have
// ended, so that the next round can erase them.
func (e *erasureRun) judge(ctx context.Context, view *placement.View, report erasure.Report) (problem string, mayEnd bool) {
	const rebalance = "a rebalance is running, which may copy the value: wait until ringkv status shows none"
	for _, key := range report.Current {
		switch {
		case key == e.request.Key:
			problem = "an old value is still its current one, since it is behind or a rebalance is running: wait until " +
				"ringkv status has nothing to do"
		case !strings.HasPrefix(key, record.PlansPrefix):
			problem = "an unfinished transaction has an old value: wait a minute"
		default:
			isRunning, err := e.DeletePlan(ctx, key)
			if isRunning {
				return "a running rollout has a value for the key: wait for its end, or abort it with ringkv rollouts", false
			}
			problem = "the plan of an earlier rollout has a value for the key: wait a minute"
			if err != nil {
				problem = fmt.Sprintf("the plan of an earlier rollout has a value for the key, and can't be deleted: %v", err)
			}
		}
	}
	switch {
	case report.SetAside:
		return "its data directory has damaged-… files, which may have the value: delete them once the node is in sync", false
	case report.Copying, report.Generation != 0 && report.Generation != view.Generation():
		return rebalance, true
	}
	return problem, true
}

func (e *erasureRun) update(id string, change func(*erasure.NodeProgress)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := e.nodes[id]
	change(&n)
	e.nodes[id] = n
}

func (e *erasureRun) progress() erasure.Progress {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := erasure.Progress{Nodes: []erasure.NodeProgress{}, Versions: int(e.versions.Load())}
	for _, id := range slices.Sorted(maps.Keys(e.nodes)) {
		p.Nodes = append(p.Nodes, e.nodes[id])
	}
	return p
}

// incomplete returns the error that names the nodes with a problem.
func (e *erasureRun) incomplete() error {
	var ids []string
	for _, n := range e.progress().Nodes {
		if n.Problem != "" {
			ids = append(ids, n.ID)
		}
	}
	if len(ids) == 0 {
		return httpapi.NotReady.WithDetail("old values keep arriving at the nodes, as in a rebalance: wait until ringkv " +
			"status shows none, and erase again")
	}
	return httpapi.NotReady.WithDetail("an old value may remain on " + humantext.FirstFew(ids, maxNamed) +
		": erase again once that is fixed")
}
