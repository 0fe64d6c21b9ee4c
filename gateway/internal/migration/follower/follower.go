// Package follower keeps the current ownership.View of a node or gateway. It is the only code that publishes views, and
// all changes of the ownership table go through it. It neither routes requests nor moves keys.
//
// A view can be out of date, so callers choose how current it has to be:
//
//	Current      the latest view, without waiting. Before the first read of the table, it isn't Known
//	View         the latest view, once a request may be served by it: what a handler calls first
//	AwaitLease   waits until the view is at most LeaseTime old: what a write needs before it is acknowledged
//	Read         a view from a read of the table that began after the call
//	ReadFor      a view that is as good as Read's for some keys; for adopted keys, a lease spares the read
//
// The table comes from ringkv's nodes. While they don't answer, its mirror in Consul stands in (mirror.go). The other
// files keep the table true: they enter this gateway's flags (enter.go, pins.go), and repair the table after the loss of
// all nodes (recovery.go) or a restore of Consul (consulrestore.go).
package follower

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/internal/patience"
	"ringkv/gateway/internal/problem"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// A Store reads and writes ringkv's keys. *coordinator.Coordinator implements it, and documents the methods.
type Store interface {
	kv.Store
	Change(ctx context.Context, key string,
		f func(held record.Record) *record.Record) (before, after record.Record, err error)
}

// A Watcher waits for changes of a key. *watch.Watcher implements it, and documents the method.
type Watcher interface {
	Key(ctx context.Context, key string, done func(record.Record) bool) (record.Record, error)
}

// OwnConsul is Consul's KV with the token of this node or gateway, rather than a client's.
type OwnConsul interface {
	// Get reads a key, consistently unless opt allows a stale read. It returns nil if there is no such key.
	Get(ctx context.Context, key string, opt consul.QueryOptions) (*consul.KVPair, error)
	// CAS writes a key if its ModifyIndex is pair.ModifyIndex.
	CAS(ctx context.Context, pair *consul.KVPair) (stored bool, err error)
	// CheckCluster returns an error unless the agent belongs to the Consul of this ringkv cluster.
	CheckCluster(ctx context.Context) error
}

// Sessions looks up Consul's sessions. *sessions.Consul implements it, and documents the method.
type Sessions interface {
	Look(ctx context.Context, id string) (lock record.Lock, alive bool, err error)
}

// Options are the settings and dependencies of a Follower.
type Options struct {
	Flags  ownership.Flags
	IsNode bool
	// MoverKey is the name of the mover key in Consul. The table's mirror lies in the same folder.
	MoverKey string

	Store    Store
	Watcher  Watcher
	Own      OwnConsul
	Sessions Sessions
	Router   *httpapi.Router // has the cluster's clock, and the memory budget for values
	Log      *slog.Logger

	// GatewaysWithOtherFlags returns the running gateways whose -from-consul or -consul-keys differs from Flags. It
	// leaves out gateways without capability.EnforcedOwners, which don't register them.
	// A node doesn't need it.
	GatewaysWithOtherFlags func(context.Context) ([]string, error)
	// NodesKeepMirror reports whether some node has capability.TableMirror, and so mirrors the table in Consul.
	NodesKeepMirror func() bool
	// MoversOutlastLeases reports whether all gateways have capability.EnforcedOwners, so that every release waits for
	// the leases. It must not block. A node doesn't need it.
	MoversOutlastLeases func() bool
	// OnSwitch is called with a new view in which some folder has another turn. It must not block.
	OnSwitch func(*ownership.View)
}

// A Follower has the current view. Keep Run going while requests are served. It is safe for concurrent use.
type Follower struct {
	Options

	view       atomic.Pointer[ownership.View] // never nil; replaced only during one of tableReads
	tableReads *sharedRead[*ownership.View]

	// firstRequest is when the first request arrived that had to wait for the first read of the table.
	firstRequest atomic.Pointer[time.Time]
	// flagHidesKeys is true while -from-consul is refused, because ringkv has keys in one of its new folders.
	flagHidesKeys atomic.Bool

	lease lease
	// readLease is the lease for ReadFor. Only a successful refresh extends it, and the mirror never does.
	readLease lease
	mirror    mirrorState

	// restoreChecks and staleRestoreChecks let concurrent requests share the reads of CheckConsulNotRestored.
	restoreChecks, staleRestoreChecks *sharedRead[struct{}]

	dropPinsMu sync.Mutex // held while DropPins asks Consul for the flags of other gateways
	dropPinsAt time.Time  // when DropPins last asked Consul; guarded by dropPinsMu
}

// New returns a Follower whose view isn't Known yet.
func New(o Options) *Follower {
	f := &Follower{Options: o, tableReads: newSharedRead[*ownership.View](),
		restoreChecks: newSharedRead[struct{}](), staleRestoreChecks: newSharedRead[struct{}]()}
	first := ownership.NewView(ownership.EmptyTable(), o.Flags)
	first.Known = false
	f.view.Store(first)
	return f
}

// Current returns the latest view without waiting. A request must have called View before.
func (f *Follower) Current() *ownership.View { return f.view.Load() }

// View returns the view by which a request is served. Just after a start, it waits for the first read of the table. It
// also waits for a lease if this process needs one for reads.
func (f *Follower) View(ctx context.Context) (*ownership.View, error) {
	view, err := f.StaleView(ctx)
	if err != nil || !f.NeedsLeaseToRead(view) {
		return view, err
	}
	if err := f.AwaitLease(ctx); err != nil && f.NeedsLeaseToRead(f.Current()) {
		return nil, err
	}
	return f.StaleView(ctx) // the renewal of the lease may have found a mirror
}

// NeedsLeaseToRead reports whether a read without a lease could show an old copy of a key that Consul owns. Gateways
// need none once they know the table, because a release makes sure that all of them have -from-consul, and so check
// each read. Nodes only watch the table, and the watch may be late.
func (f *Follower) NeedsLeaseToRead(view *ownership.View) bool {
	if !view.Known {
		return !f.mirror.hasAnswered.Load()
	}
	return f.IsNode && len(view.Table.Folders) > 0
}

// Requests wait only briefly for the first read of the table, and then go by its mirror in Consul, or by the lack of a
// mirror. So the three replicas of the table don't decide the availability of a whole cluster.
const (
	FirstReadWait      = time.Second            // how long the first requests wait
	firstRetryInterval = 100 * time.Millisecond // how soon Run repeats a failed first read
)

var errNoTable = problem.NotReady("can't tell whether this key is in Consul or in ringkv, since %s isn't known here "+
	"yet: try again, or see ringkv status", record.FoldersKey)

// StaleView is View without the lease, for a stale read, which must need neither other nodes nor Consul.
func (f *Follower) StaleView(ctx context.Context) (*ownership.View, error) {
	if view := f.Current(); view.Known {
		return view, nil
	}
	f.awaitFirstRead(ctx)
	// During the wait, this process may have learned that it must not serve this cluster.
	if f.Router.Cluster != nil {
		if err := f.Router.Cluster.Admit(ctx); err != nil {
			return nil, err
		}
	}
	// A mirror proves that there is, or was, a table. Wait as long as restoring a lost table from the mirror takes.
	for began := time.Now(); f.mirror.unapplied.Load() != nil && !f.Current().Known; poll.Pause(ctx, firstRetryInterval) {
		if time.Since(began) >= 2*LeaseWait || ctx.Err() != nil {
			return nil, errNoTable
		}
	}
	return f.Current(), nil
}

// awaitFirstRead waits until the table is known, for at most FirstReadWait from the first request on.
func (f *Follower) awaitFirstRead(ctx context.Context) {
	f.firstRequest.CompareAndSwap(nil, new(time.Now()))
	left := FirstReadWait - time.Since(*f.firstRequest.Load())
	if len(f.Flags.FromConsul) > 0 {
		// With -from-consul, Run retries slowly, because each try may list the flag's folders. So the request reads the
		// table itself. If that fails, only requests for those folders fail.
		if left > 0 {
			ctx, cancel := context.WithTimeout(ctx, left)
			defer cancel()
			_, _ = f.tableReads.do(ctx, f.refresh)
		}
		return
	}
	if !f.neverHadTable() {
		left = max(left, 2*firstRetryInterval) // the table's replicas may just have come back
	}
	if view := f.Current(); !view.Known && left > 0 {
		poll.Await(ctx, left, view.Replaced)
	}
}

// neverHadTable reports whether the table is unread, but can be taken for empty: Consul has no mirror, although the
// nodes would have written one.
func (f *Follower) neverHadTable() bool {
	return f.mirror.hasAnswered.Load() && f.mirror.unapplied.Load() == nil && !f.Current().Known && f.NodesKeepMirror()
}

// Read returns the view from a read of the table that began after the call. Concurrent calls share one read. If ctx has
// patience, Read outlasts a stall of the nodes.
func (f *Follower) Read(ctx context.Context) (view *ownership.View, err error) {
	// After a stall, a read that times out just as the nodes wake is no sign of overload, and is repeated too.
	stalled := false
	patience.Retry(ctx, func() bool {
		if view, err = f.tableReads.do(ctx, f.refresh); err == nil {
			return false
		}
		outcome := httpapi.ProblemOf(err).Outcome
		stalled = outcome == httpapi.QuorumUnavailable || stalled && outcome == httpapi.Overloaded
		return stalled
	})
	return view, err
}

// Problem returns why requests for some folders fail until an operator acts, or "" if none do.
func (f *Follower) Problem() string {
	switch view := f.Current(); {
	case f.flagHidesKeys.Load():
		return "this gateway's -from-consul would hide keys that ringkv has, so requests for those folders fail"
	case view.Lost:
		return "it is unknown whether some folders are in Consul or in ringkv, so their requests fail"
	case view.RefusesFolders() && !view.Entering:
		return "some folders are Consul's, and this gateway's -from-consul lacks them, so their requests fail here"
	}
	return ""
}

// consistent are the options of a linearizable read.
var consistent coordinator.ReadOptions
