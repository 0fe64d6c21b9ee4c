package follower

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path"
	"sync/atomic"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file keeps a mirror of the ownership table in Consul. The mirror renews leases while the table has no quorum,
// tells gateways of other datacenters who owns a key, and remembers the table if all nodes are lost. It is written in
// this order, so that no mirror is ever replaced by an older one, whatever the clocks say:
//
//	read the mirror ──► read the table ──► restore what the table has lost ──► write the mirror by compare-and-set

const (
	// MirrorTimeout is how long a request waits for the mirror to get a change. It outlasts a leader election in Consul.
	MirrorTimeout = 10 * time.Second
	// MirrorInterval is how often a node checks the mirror, since Consul may have lost it, or been restored to a snapshot.
	MirrorInterval = 10 * time.Second
)

// mirrorState is what a Follower remembers of its reads of the mirror in Consul.
type mirrorState struct {
	// hasAnswered is set once Consul has answered matchesMirror, even if only to say that there is no mirror, or to
	// deny the read.
	hasAnswered atomic.Bool
	// unapplied is an ownership table that was found in the mirror, and that differed from the current view. It is
	// reset to nil when the table is read from the nodes.
	unapplied atomic.Pointer[ownership.Table]
	// confirmed is the last version of the ownership table that the mirror was found to have, and since when. It lets
	// OutlastLeases wait only once for each version.
	confirmed atomic.Pointer[confirmation]
	// reconciled is the last ownership table that was found to have all pins and folders of the mirror. It lets
	// ReconciledView read the mirror only once for each version of the table.
	reconciled atomic.Pointer[ownership.Table]
}

// A confirmation says since when the mirror is known to have had a version of the ownership table, or a later one.
type confirmation struct {
	version record.Version
	since   time.Time
}

func (f *Follower) mirrorKey() string { return path.Join(path.Dir(f.MoverKey), "folders") }

// ReadMirror reads the mirror from Consul, in the datacenter that opt names. If there is none, its table is empty.
func (f *Follower) ReadMirror(ctx context.Context, opt consul.QueryOptions) (ownership.Mirror, error) {
	pair, err := f.Own.Get(ctx, f.mirrorKey(), opt)
	if err != nil {
		return ownership.Mirror{}, fmt.Errorf("read %s in Consul: %w", f.mirrorKey(), err)
	}
	return ownership.DecodeMirror(pair), nil
}

// keepMirror brings the mirror up to date after each change of the ownership table, until ctx is done. If the
// cluster has a table, a node also does so every MirrorInterval, and checks each time whether Consul was restored to
// a snapshot.
func (f *Follower) keepMirror(ctx context.Context) {
	backoff := poll.Backoff{First: RetryInterval, Last: MirrorTimeout / 2, Random: rand.Float64}
	for view := f.awaitStart(ctx); ctx.Err() == nil; view = f.awaitStart(ctx) {
		if !f.IsNode {
			// Wait, so that a node writes the mirror first. Otherwise thousands of gateways might race to write it.
			poll.Await(ctx, RetryInterval, view.Replaced)
			if view != f.Current() || ctx.Err() != nil {
				continue
			}
		}
		_, err := f.ReconciledView(ctx)
		if err == nil && f.IsNode {
			err = f.detectConsulRestore(ctx, false)
		}
		if err == nil {
			_, err = f.awaitMirror(ctx, view.Table)
		}
		switch {
		case consulapi.IsDenied(err): // not logged, because the requests that need the mirror report the denial
			poll.Await(ctx, time.Minute, view.Replaced)
		case err != nil:
			poll.Await(ctx, backoff.Next(), view.Replaced)
		case f.IsNode && !view.Table.Version.IsZero():
			backoff.Reset()
			poll.Await(ctx, MirrorInterval, view.Replaced)
			if view.IsOverdue(time.Now()) {
				// The running move has blocked requests for too long. Call Read, which cancels such a move. A node has
				// to do that for gateways of other datacenters, which see only the mirror and can't cancel it.
				_, _ = f.Read(ctx)
			}
		default:
			backoff.Reset()
			f.awaitNext(ctx, view)
		}
	}
}

// AwaitMirror returns nil when the mirror has t, or a later ownership table. Its error is meant for clients.
func (f *Follower) AwaitMirror(ctx context.Context, t *ownership.Table) error {
	if _, err := f.awaitMirror(ctx, t); err != nil {
		return f.mirrorError(err)
	}
	return nil
}

// awaitMirror waits until the mirror has t, or a later ownership table, and returns the mirror's table.
func (f *Follower) awaitMirror(ctx context.Context, t *ownership.Table) (*ownership.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, MirrorTimeout)
	defer cancel()
	backoff := poll.Backoff{First: firstRetryInterval / 4, Last: RetryInterval, Random: rand.Float64}
	var writeDenied error
	for try := 0; ; try++ {
		// A gateway writes the mirror only from its third try on. It leaves the write to the nodes at first, since
		// Consul's ACLs may allow only their token to write the mirror.
		write := writeDenied == nil && (f.IsNode || try > 1)
		mirrored, err := f.syncMirror(ctx, t, write)
		switch {
		case mirrored != nil:
			if last := f.mirror.confirmed.Load(); last == nil || last.version != t.Version {
				f.mirror.confirmed.Store(&confirmation{t.Version, time.Now()})
			}
			return mirrored, nil
		case consulapi.IsDenied(err) && !write: // the token may not even read the mirror
			return nil, err
		case consulapi.IsDenied(err):
			writeDenied = err
		}
		poll.Pause(ctx, backoff.Next())
		if ctx.Err() != nil {
			return nil, cmp.Or(writeDenied, err, ctx.Err())
		}
	}
}

// mirrorError explains an error of awaitMirror to a client.
func (f *Follower) mirrorError(err error) error {
	return httpapi.NotReadyf("Consul has no current copy of the table of folders: check that it is up, and that the nodes' "+
		"token may write %s/ (%.180v)", path.Dir(f.MoverKey), err)
}

// syncMirror reads the mirror once, and updates it if it is outdated and write is true. It returns the mirror's
// ownership table, or nil if that may still be older than t.
func (f *Follower) syncMirror(ctx context.Context, t *ownership.Table, write bool) (*ownership.Table, error) {
	mirror, err := f.ReadMirror(ctx, consul.QueryOptions{})
	if err != nil {
		return nil, err
	} else if mirror.Version == t.Version {
		return t, nil
	}
	if t, err = f.restoreFromMirror(ctx, mirror); err != nil || mirror.Version == t.Version {
		return t, err
	} else if !write {
		return nil, nil
	}
	next := ownership.Mirror{Version: t.Version, Table: t}
	if len(t.Folders) == 0 {
		next.Lost, next.LostIndex = mirror.LastEntries()
	}
	value, err := json.Marshal(next)
	if err == nil {
		err = f.Own.CheckCluster(ctx)
	}
	if err != nil {
		return nil, err
	}
	if stored, err := f.Own.CAS(ctx, &consul.KVPair{Key: f.mirrorKey(), Value: value, ModifyIndex: mirror.Index}); !stored {
		return nil, err
	}
	return t, nil
}
