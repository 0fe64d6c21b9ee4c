package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/clusterclock"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/sessions"
	"ringkv/gateway/core/watch"
	imports "ringkv/gateway/handlers/backup"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/stream"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/program"
	"ringkv/hashring"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/node/controller"
)

// A gateway is one machine that keeps nothing.
type gateway struct {
	machine
	source *membership.Source
	clock  *clusterclock.Clock

	// of the process that runs; guarded by machine.mu
	co      *coordinator.Coordinator
	changes *watch.Watcher
	past    historyquery.Source
	api     http.Handler
}

// start starts the gateway: what kvgateway's run does.
func (g *gateway) start() {
	w := g.w
	p := g.begin()
	purpose := fmt.Sprint("process ", g.name, p.life)
	local := newAgent(p)
	carrier := newPeers(p)
	options := membership.Options{
		Broken: carrier.Silent, RoutineEvery: membership.GatewayRoutine,
		Service: service, Replicas: replicas, Log: slog.New(slog.DiscardHandler),
		Random: w.random(purpose + " source").Float64,
	}
	source, err := membership.FromQueries(local.members, w.probe(p), local.placement, options)
	if err != nil {
		w.fail("%s can't follow Consul: %v", g.name, err)
		return
	}
	carrier.source = source
	times := newClock(p, "", source, carrier)
	clock := w.newVersionClock(times, purpose)
	co, err := coordinator.New(source.View, carrier, clock, coordinator.Options{
		Replicas: replicas, Timeout: w.plan.timeout, Metrics: w.metrics,
		Random: w.random(purpose + " coordinator").Float64, Only: w.plan.has, Values: w.newValueCache(p, purpose),
		IsGateClosed: func() bool { return w.isGateClosed(g) },
	})
	if err != nil {
		w.fail("%s can't coordinate: %v", g.name, err)
		return
	}
	gate := program.Gate{Clock: times, Source: source}
	g.clock = times
	watching := watch.Options{Store: co, View: source.View, Peers: carrier, Admit: gate.Admit}
	if g == w.gateways[0] {
		watching.CacheBytes = w.plan.cacheBytes
	}
	changes := watch.New(watching)
	then := &history.Transactions{Outcome: co.Outcome, Source: &historyquery.Nodes{View: source.View,
		Ask: w.askNode(p), Timeout: 5 * time.Second, Random: w.random(purpose + " past").Float64}}
	keys := consulkv.Options{Nodes: nodeclient.Cluster{View: source.View},
		Sessions: sessions.OfCluster(local.api(), nil, service, source)}
	api := consulAPI(co, changes, keys, then, gate)
	imports.Mount(api, authz.NewStore(co), authz.Sums{})
	stream.Mount(api, authz.NewStreams(changes, cdc.Source{}), then, stream.Options{})
	if w.plan.timeout == 2*time.Second { // the other plans stand for a gateway that is given -timeout
		api.StallTimeout = httpapi.ConsulPatience
	}
	g.mu.Lock()
	g.co, g.source, g.changes, g.past, g.api = co, source, changes, then, api
	g.mu.Unlock()
	w.trace.note(g.name, "starts, life %d", p.life)
	w.lives.Go(func() { _ = times.Run(p.ctx) }) // it returns nil
	w.lives.Go(func() {
		if err := source.Run(p.ctx); err != nil {
			w.fail("%s: %v", g.name, err)
		}
		changes.Close()
		co.Close()
	})
}

// isGateClosed reports whether a gateway acts as during an upgrade, and so sends each key alone. One does in some runs.
func (w *world) isGateClosed(g *gateway) bool { return w.seed%4 == 0 && g == w.gateways[0] }

// answers reports whether a machine reaches the member at its address, with its id and its disk.
func (w *world) answers(from string, m placement.Member) bool {
	n := w.nodeAt(m)
	h := w.net.at(m.Addr)
	if h == nil || h.by.m != &n.machine || n.diskID() != m.Disk || !n.up() {
		return false
	}
	return w.net.connects(from, n.name)
}

// passes reports whether the member serves, and finds nothing wrong with itself.
func (w *world) passes(from string, m placement.Member) bool {
	if !w.answers(from, m) {
		return false
	}
	n := w.nodeAt(m)
	parts := n.look()
	if parts == nil {
		return false
	}
	doc := parts.source.Documents.Snapshot()
	n.mu.Lock()
	defer n.mu.Unlock()
	return !parts.sick && (doc == nil || !doc.IsLost(placement.Identity(m.ID, m.Disk)))
}

// probe returns a membership.Probe of a process.
func (w *world) probe(by *process) membership.Probe { return w.asks(by, w.passes) }

// reach is how a process asks others for what they tell whatever their check says.
func (w *world) reach(by *process) membership.Probe { return w.asks(by, w.answers) }

func (w *world) asks(by *process, answers func(string, placement.Member) bool) membership.Probe {
	return func(ctx context.Context, m placement.Member) error {
		d, _, _ := w.net.travel(subject{from: by.m.name, to: m.ID})
		if err := sleep(ctx, d); err != nil {
			return err
		}
		if !by.alive() || !answers(by.m.name, m) {
			return errAway
		}
		return nil
	}
}

// An ask is how a process asks a member for something.
type ask[T any] func(context.Context, placement.Member) (T, error)

// remembered returns how a process asks others which placement they remember.
func (w *world) remembered(by *process) ask[*placement.Document] {
	return func(ctx context.Context, m placement.Member) (*placement.Document, error) {
		if err := w.reach(by)(ctx, m); err != nil {
			return nil, err
		}
		parts := w.nodeAt(m).look()
		if parts == nil || parts.source.Displaced() != nil {
			return nil, errAway
		}
		doc := parts.source.Documents.Snapshot()
		return doc, sleep(ctx, 100*time.Microsecond)
	}
}

// progress returns how a process asks others how far they have come.
func (w *world) progress(by *process) ask[placement.Progress] {
	return func(ctx context.Context, m placement.Member) (placement.Progress, error) {
		if err := w.reach(by)(ctx, m); err != nil {
			return placement.Progress{}, err
		}
		parts := w.nodeAt(m).look()
		if parts == nil {
			return placement.Progress{}, errAway
		}
		p, ok := parts.data.Progress()
		if !ok {
			return placement.Progress{}, errAway
		}
		return p, sleep(ctx, 100*time.Microsecond)
	}
}

// load returns how a process asks others how much they store.
func (w *world) load(by *process) ask[controller.Load] {
	return func(ctx context.Context, m placement.Member) (load controller.Load, _ error) {
		if err := w.reach(by)(ctx, m); err != nil {
			return load, err
		}
		n := w.nodeAt(m)
		parts := n.look()
		if parts == nil {
			return load, errAway
		}
		stats := parts.store.Stats()
		load.Bytes = stats.LiveBytes
		if view := parts.source.View(); view != nil {
			for slot := range hashring.Slots { // also those that the run lacks, as the controller counts them
				if view.ReplicaSet(slot).Has(n.identity()) {
					load.Slots++
				}
			}
		}
		if room, size := parts.data.Room(); size > 0 {
			load.Room = &room.Free
		}
		return load, sleep(ctx, 100*time.Microsecond)
	}
}
