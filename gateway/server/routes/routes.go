// Package routes builds the authorized stores, and mounts the routes that serve keys on them. It connects each route to the
// migration, which knows whether a key belongs to Consul or to ringkv. A node calls MountCommon. The gateway and the tests
// of the migration both call Mount, so the tests see the wiring that is shipped. The routes for status, health and
// metrics are in the packages gateway/server and node/api.
//
// Start reading at MountCommon in common.go.
package routes

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/handlers/canary"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/handlers/consulproxy"
	"ringkv/gateway/handlers/erase"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/mirrors"
	"ringkv/gateway/handlers/preflight"
	"ringkv/gateway/handlers/stream"
	"ringkv/gateway/handlers/syntaxcheck"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/hashring/protocol/asof"
)

// historyTimeout limits one history query, for which nodes may have to read many files.
const historyTimeout = 30 * time.Second

// Options are the dependencies of a gateway's routes.
type Options struct {
	Common
	Metrics prometheus.Registerer
	// Agent sends the requests that the gateway makes with a client's token. It is nil in a cluster without Consul.
	Agent consulapi.Sender

	Timeout time.Duration // -timeout

	// The remaining options may be nil.
	ClusterID func() string
	Room      *preflight.Nodes
	Rollouts  *canary.Server       // erasures need it, and Log
	Mirrors   *mirrors.Checkpoints // needs ClusterID
	Log       *slog.Logger
}

// Mount adds the routes of a gateway. It also adds the fallback that forwards the rest of /v1/ to Consul.
// The first fallback that matches a request serves it, so add other fallbacks below /v1/ before calling Mount.
func Mount(router *httpapi.Router, o Options) {
	store, owned := MountCommon(router, o.Common), o.ownedKeys()
	consulproxy.Mount(router, o.Consul)
	if o.Migration == nil {
		migration.Mount(router, nil)
	}
	o.Room.Mount(router)
	preflight.History{Cluster: o.Nodes}.Mount(router)
	syntaxcheck.Mount(router)
	folders := apply.Mount(router, store, owned.checkKeys)
	history.Mount(router, store, owned.history, history.Options{Notes: o.Store, Folders: folders,
		MaxSkew: o.MaxSkew, Datacenter: o.Datacenter, Datacenters: o.Datacenters, EmptyUntil: o.historyNodes().EmptyUntil,
		ShortIndexes: o.ShortIndexes, Room: o.Room})
	if o.Rollouts != nil {
		o.Rollouts.Mount(router, folders, owned.checkFolder, o.Agent, o.Log)
		erase.Mount(router, erase.Options{Store: o.Store, History: o.historyNodes(), Nodes: o.Nodes,
			DeletePlan: o.Rollouts.DeletePlan, DeleteOldCopy: owned.deleteOldCopy, CheckConsul: owned.checkErasedInConsul,
			Consul: o.Agent, Log: o.Log})
	}
	streams := stream.Options{Owned: owned.checkFolder, Readers: o.Readers, Metrics: o.Metrics, Cluster: o.ClusterID}
	if o.Mirrors != nil {
		streams.Checkpoints = o.Mirrors.Read
		mirrors.Mount(router, mirrors.Options{Checkpoints: o.Mirrors, Changes: folders, ClusterID: o.ClusterID,
			CheckOwned: owned.checkKeys, Keys: store.Reader})
	}
	stream.Mount(router, authz.NewStreams(o.Watcher, o.tailSource(router)), owned.history, streams)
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

// ownedKeys has what a gateway's own routes need to know of owners, besides their store.
type ownedKeys struct {
	history historyquery.Source
	// checkKeys and checkFolder return an error if Consul owns some of the keys. Both are nil in a cluster without
	// Consul.
	checkKeys   func(ctx context.Context, keys []string) error
	checkFolder func(ctx context.Context, folder string) (turn int, changed <-chan struct{}, err error)
	// deleteOldCopy is migration.Owned.DeleteOldCopy, or nil in a cluster without Consul.
	deleteOldCopy func(ctx context.Context, key string) error
	// checkErasedInConsul is migration.Owned.CheckErasedInConsul, or nil in a cluster without Consul.
	checkErasedInConsul func(ctx context.Context, agent consulapi.Agent, key string, current []byte) error
}

func (o *Options) ownedKeys() ownedKeys {
	source := o.resolvedHistory()
	if o.Migration == nil {
		return ownedKeys{history: source}
	}
	owned := o.Migration.Owned()
	return ownedKeys{history: o.Migration.History(source), checkKeys: owned.CheckOwned, checkFolder: o.Migration.CheckStream,
		deleteOldCopy: owned.DeleteOldCopy, checkErasedInConsul: owned.CheckErasedInConsul}
}
