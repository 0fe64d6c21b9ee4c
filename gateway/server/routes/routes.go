// Package routes mounts all routes of a gateway that serve keys, and connects each to the migration, which knows
// whether a key belongs to Consul or to ringkv. The gateway and the tests of the migration both call Mount, so the
// tests see the wiring that is shipped. The routes for status, health and metrics are in package server.
package routes

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"time"

	consul "github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/lockholders"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/handlers/backup"
	"ringkv/gateway/handlers/canary"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/handlers/consulproxy"
	"ringkv/gateway/handlers/erase"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/list"
	"ringkv/gateway/handlers/mirrors"
	"ringkv/gateway/handlers/preflight"
	"ringkv/gateway/handlers/stream"
	"ringkv/gateway/handlers/syntaxcheck"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/monitor/readers"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
)

// historyTimeout limits one history query, for which nodes may have to read many files.
const historyTimeout = 30 * time.Second

// A Store reads and writes keys on the nodes, whoever owns them. *coordinator.Coordinator implements it, and
// documents the methods.
type Store interface {
	kv.Store
	kv.BatchWriter
	consulkv.Store
	cdc.Store
	Outcome(ctx context.Context, id record.Version) (record.Verdict, map[string]record.Record, error)
}

// Options are the dependencies of the routes.
type Options struct {
	Store   Store
	Watcher *watch.Watcher
	// View returns the current placement, or nil until one is known.
	View func() *placement.View
	// Silent is wire.Pool.Silent. If it is nil, no node is known to be slow.
	Silent func(node string) bool
	// Past sends a history query to one node.
	Past func(context.Context, placement.Member, asof.Query) (*asof.Answer, error)
	// Capacity asks one node how much history it can keep. If it is nil, all changes fit into history.
	Capacity func(context.Context, placement.Member, time.Time) (asof.Capacity, error)
	// Usage has the nodes add up sizes for /du. If it is nil, /du reads the values.
	Usage *usage.Nodes

	// Consul forwards requests to the Consul agent. It is nil in a cluster without Consul, as are Agent, Sessions,
	// Migration and Datacenter.
	Consul      http.Handler
	Agent       consulapi.Sender // sends the requests that the gateway makes with a client's token
	Sessions    consulkv.Sessions
	Migration   *migration.Migration
	Datacenter  func() string        // returns the name of Consul's datacenter, or "" while that isn't known
	Datacenters consulkv.Datacenters // -datacenters

	Limits  httpapi.Limits
	MaxSkew time.Duration // -max-clock-skew, or zero for the default
	Timeout time.Duration // -timeout

	ShortIndexes bool // -short-indexes

	// The remaining options may be nil.
	ObserveTxn func(*http.Request, consul.TxnOps) // is called with the operations of each transaction
	ClusterID  func() string
	Readers    *readers.Readers // records the clients of blocking queries and streams
	Metrics    prometheus.Registerer
	Room       *preflight.Nodes
	Rollouts   *canary.Server
	Mirrors    *mirrors.Checkpoints // needs ClusterID
	// Erase lets one node erase the old values of a key. It needs Rollouts and Log.
	Erase func(context.Context, placement.Member, *erasure.Request) (erasure.Report, error)
	Log   *slog.Logger
}

// Mount adds the routes, and sets router.Owners. It also adds the fallback that forwards the rest of /v1/ to Consul.
// The first fallback that matches a request serves it, so add other fallbacks below /v1/ before calling Mount.
func Mount(router *httpapi.Router, o Options) {
	owned := o.ownedKeys(router.Now)
	httpapi.MountKV(router, owned.store, o.Limits) // must come first: it creates the memory budget that all routes use
	o.mountConsulAPI(router)
	backup.Mount(router, owned.store, o.Usage)
	o.Room.Mount(router)
	preflight.History{View: o.View, Ask: o.Capacity, Silent: o.Silent}.Mount(router)
	list.Mount(router, owned.store)
	syntaxcheck.Mount(router)
	migration.Mount(router, o.Migration)
	folders := apply.Mount(router, apply.Options{Store: owned.store, Batches: owned.batches, Reader: owned.store,
		CheckOwned: owned.checkKeys})
	history.Mount(router, history.Options{Source: owned.history, Store: owned.store, Notes: o.Store, Folders: folders,
		MaxSkew: o.MaxSkew, Datacenter: o.Datacenter, Datacenters: o.Datacenters, EmptyUntil: o.historyNodes().EmptyUntil,
		ShortIndexes: o.ShortIndexes, Room: o.Room})
	if o.Rollouts != nil {
		o.Rollouts.Mount(router, folders, owned.checkFolder, o.Agent)
	}
	if o.Erase != nil {
		erase.Mount(router, erase.Options{Store: o.Store, History: o.historyNodes(), View: o.View, Ask: o.Erase,
			DeletePlan: o.Rollouts.DeletePlan, DeleteOldCopy: owned.deleteOldCopy, CheckConsul: owned.checkErasedInConsul,
			Consul: o.Agent, Log: o.Log})
	}
	streams := stream.Options{Watcher: o.Watcher, History: owned.history, Owned: owned.checkFolder,
		Readers: o.Readers, Metrics: o.Metrics, Cluster: o.ClusterID, Tail: o.tailSource(router)}
	if o.Mirrors != nil {
		streams.Checkpoints = o.Mirrors.Read
		mirrors.Mount(router, mirrors.Options{Checkpoints: o.Mirrors, Changes: folders, ClusterID: o.ClusterID,
			CheckOwned: owned.checkKeys, Keys: authz.NewStore(authz.Backend{Get: owned.store, List: owned.store})})
	}
	stream.Mount(router, streams)
}

func (o *Options) historyNodes() *historyquery.Nodes {
	return &historyquery.Nodes{View: o.View, Ask: o.Past, Timeout: historyTimeout, Random: rand.Float64, MaxSkew: o.MaxSkew,
		Silent: o.Silent}
}

// largestTransactionTime is what the largest transaction adds to -timeout, rounded up.
const largestTransactionTime = 3 * time.Second

// tailSource needs only the names in history, so it doesn't look up the outcomes of transactions.
func (o *Options) tailSource(router *httpapi.Router) cdc.Source {
	var source historyquery.Source = o.historyNodes()
	if o.Migration != nil {
		source = o.Migration.History(source)
	}
	page := func(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
		lines, next, err := source.Changes(ctx, q)
		lines, next = authz.ListedLines(q.Prefix, lines, next)
		return lines, next, err
	}
	// The writer's clock may be behind, and this gateway's ahead.
	margin := 2*asof.Margin(o.MaxSkew) + o.Timeout + largestTransactionTime
	return cdc.Source{Store: o.Store, History: page, Now: func() time.Time { return router.Now() }, Margin: margin}
}

// ownedKeys gives access to the keys that ringkv owns. The routes outside Consul's API use it, because they can't
// forward a request to Consul, and so must refuse Consul's keys.
type ownedKeys struct {
	store   kv.Store
	history historyquery.Source
	// batches needs no lockholders.Checker, since a batch writes no key that has a lock.
	batches kv.BatchWriter
	// checkKeys and checkFolder return an error if Consul owns some of the keys. Both are nil in a cluster without
	// Consul.
	checkKeys   func(ctx context.Context, keys []string) error
	checkFolder func(ctx context.Context, folder string) (turn int, changed <-chan struct{}, err error)
	// deleteOldCopy is migration.Owned.DeleteOldCopy, or nil in a cluster without Consul.
	deleteOldCopy func(ctx context.Context, key string) error
	// checkErasedInConsul is migration.Owned.CheckErasedInConsul, or nil in a cluster without Consul.
	checkErasedInConsul func(ctx context.Context, agent consulapi.Agent, key string, current []byte) error
}

func (o *Options) ownedKeys(now func() time.Time) ownedKeys {
	source := &history.Transactions{Source: o.historyNodes(), Outcome: o.Store.Outcome}
	if o.Migration == nil {
		return ownedKeys{store: o.Store, batches: o.Store, history: source}
	}
	guarded := o.Migration.Owned()
	store := lockholders.NewChecker(o.Sessions, o.Store, now).Wrap(guarded)
	return ownedKeys{store: store, batches: guarded, history: o.Migration.History(source),
		checkKeys: guarded.CheckOwned, checkFolder: o.Migration.CheckStream, deleteOldCopy: guarded.DeleteOldCopy,
		checkErasedInConsul: guarded.CheckErasedInConsul}
}

// mountConsulAPI adds /v1/kv/ and /v1/txn, which send each request to the owner of its keys, and the fallback that
// forwards the rest of Consul's API to the agent.
func (o *Options) mountConsulAPI(router *httpapi.Router) {
	api := consulkv.Options{Store: o.Store, Watcher: o.Watcher, Datacenter: o.Datacenter, Datacenters: o.Datacenters,
		Readers: o.Readers, ObserveTxn: o.ObserveTxn, View: o.View, ShortIndexes: o.ShortIndexes,
		Capacity: o.Capacity, Silent: o.Silent}
	if o.Consul != nil {
		api.Consul, api.Sessions = o.Consul, o.Sessions
	}
	if o.Migration != nil { // a nil pointer in the interface api.Migration would not compare equal to nil
		api.Migration = o.Migration
	}
	consulkv.Mount(router, api)
	consulproxy.Mount(router, o.Consul)
}
