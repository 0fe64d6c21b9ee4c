package main

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/cluster"
	"ringkv/gateway/clusterclock"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/limits"
	"ringkv/gateway/nodeclient"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// An overview asks all nodes how the cluster is.
type overview struct {
	*gateway
	nodes     *nodeclient.Client
	copies    func(*placement.View, time.Duration) coordinator.Copies
	fullDisks func() int
	router    *httpapi.Router
	last      shared[findings]

	exported statusMetrics
	backup   lastBackup
	endless  endlessLocks
	split    *splitFinder
}

// findings are what all clients share of a status.
type findings struct {
	status  *cluster.Status
	endless map[string]string // see endlessLocks
	split   splitLocks        // not counted in status
}

func newOverview(g *gateway, router *httpapi.Router, nodes *nodeclient.Client,
	requests *coordinator.Coordinator) (o *overview, err error) {
	o = &overview{gateway: g, nodes: nodes, copies: requests.Copies, backup: lastBackup{keys: requests},
		fullDisks: requests.FullDisks, router: router, last: newShared[findings]()}
	o.exported.observe, o.exported.judge = o.observe, o.judge
	o.split, err = newSplitFinder(o)
	return o, err
}

// status returns how the cluster is, nil if nobody waits for it any more.
func (o *overview) status(r *http.Request) *cluster.Status {
	view := o.Source.View()
	if view == nil {
		return cluster.Unknown(o.waits())
	}
	found := o.last.get(r.Context(), view, func(ctx context.Context) findings {
		facts := cluster.Facts{View: view, Reports: map[string]*cluster.Report{},
			NodeLimits: map[string][]limits.Report{}, GatewayLimits: o.Limits.Recent(), Service: o.Service,
			Displaced: o.Source.Displaced(), Contested: o.Source.Contested(), WrongClocks: o.Clock.Reports()}
		facts.GatewayOpenToProxies = o.Access.Status().OpenToProxies
		var about situation
		var backup *cluster.Backup
		var endless map[string]string
		var split splitLocks
		var asking sync.WaitGroup
		asking.Go(func() { endless = o.findEndlessLocks(ctx, view) })
		asking.Go(func() { split = o.split.find(view) })
		asking.Go(func() { backup = o.backup.get(ctx, 0) })
		asking.Go(func() { about = o.observe() })
		asking.Go(func() { facts.Trouble = cmp.Or(o.Source.Trouble(), o.askConsul(ctx)) })
		asking.Go(func() { facts.Dissenters, facts.Folders = o.allDissenters(ctx), o.foldersTodo() })
		asking.Go(func() { facts.Copies, facts.WritesBlocked = o.survey(view) })
		asking.Go(func() { facts.ClockError = o.Clock.Await(ctx) })
		asking.Go(func() { facts.Refusing = o.refusing(ctx, view) })
		asking.Go(func() { facts.Move = o.moves.of(ctx, view) })
		all := members(append(view.Nodes(), view.Down()...))
		all = append(slices.DeleteFunc(all, func(m placement.Member) bool { return m.Addr == "" }), outsiders(view)...)
		for id, answer := range nodeclient.AskAll(ctx, all, o.askNode) {
			facts.Reports[id], facts.NodeLimits[id] = &answer.Report, answer.Limits
			facts.WrongClocks = append(facts.WrongClocks, answer.WrongClocks...)
			if answer.Access.OpenToProxies {
				facts.NodesOpenToProxies = append(facts.NodesOpenToProxies, id)
			}
			if strings.Contains(answer.Waiting, cluster.LeftOut) { // the status works out the other reasons by itself
				facts.Waiting = max(facts.Waiting, answer.Waiting) // the same one each time
			}
		}
		asking.Wait()
		status := cluster.Judge(facts)
		status.Backup = backup
		if about.view == view {
			o.exported.note(about, status.WithSplitLocks(len(split.found)))
		}
		return findings{&status, endless, split}
	})
	if found.status == nil {
		return nil
	}
	status := o.split.report(r, *found.status, found.split)
	if len(found.endless) > 0 {
		status.Todo = append(slices.Clip(status.Todo), endlessLocksTodo(o.router, r, found.endless))
	}
	return status
}

// survey asks the nodes for their copies. If some keys have no quorum, the table of folders may be among them.
// survey then finds out whether that keeps all other keys from being written.
func (o *overview) survey(view *placement.View) (copies coordinator.Copies, writesBlocked bool) {
	copies = o.copies(view, nodesTimeout)
	if o.migration == nil || copies.Silent == 0 || copies.Silent == hashring.Slots {
		return copies, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), nodesTimeout)
	defer cancel()
	return copies, o.migration.BlocksWrites(ctx)
}

// outsiders returns the registered nodes that have no part in the placement. One that fails its check may run all
// the same, and say why.
func outsiders(view *placement.View) []placement.Member {
	doc := view.Document()
	return slices.DeleteFunc(slices.Clone(view.Members()), func(m placement.Member) bool {
		return doc.Has(m.ID, m.Disk) && (m.Replicas == 0 || m.Replicas == doc.Replicas)
	})
}

// A nodeStatus is what the overview uses of a node's /status.
type nodeStatus struct {
	cluster.Report
	Access      access.Status         `json:"access"`
	Limits      []limits.Report       `json:"limits"`
	WrongClocks []clusterclock.Report `json:"wrong_clocks"`
	Waiting     string                `json:"waiting"`
}

func (o *overview) askNode(ctx context.Context, m placement.Member) (s nodeStatus, err error) {
	err = o.nodes.Status(ctx, m, &s)
	return s, err
}

// askConsul returns why Consul can't be used now. It may take a minute until the program itself notices
// that a Consul hangs: it waits for changes.
func (o *overview) askConsul(ctx context.Context) error {
	if o.Consul == nil {
		return nil
	}
	leader, err := o.Consul.Client.Status().LeaderWithQueryOptions(
		new(api.QueryOptions).WithContext(ctx))
	if err == nil && leader == "" {
		err = errors.New("it has no leader")
	}
	return err
}

// asJSON is for scripts.
func (o *overview) asJSON(w http.ResponseWriter, r *http.Request) error {
	return httpapi.JSON(w, http.StatusOK, o.status(r))
}

// isRoot reports whether a request is for the page that a gateway shows without a path.
func isRoot(r *http.Request) bool {
	return r.URL.Path == "/" && (r.Method == http.MethodGet || r.Method == http.MethodHead)
}

// asText is for people at a terminal.
func (o *overview) asText(w http.ResponseWriter, r *http.Request) error {
	if status := o.status(r); status != nil {
		httpapi.Text(w, http.StatusOK, status.Text())
	}
	return nil
}
