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

// This file keeps the table copy: a copy of the ownership table in Consul. The table copy renews leases while the table
// has no quorum, tells gateways of other datacenters who owns a key, and remembers the table if all nodes are lost. It is
// written in this order, so that no table copy is ever replaced by an older one, whatever the clocks say:
//
//	read the copy ──► read the table ──► restore what the table has lost ──► write the copy by compare-and-set

const (
	// TableCopyTimeout is how long a request waits for the table copy to get a change. It outlasts a leader election in
	// Consul.
	TableCopyTimeout = 10 * time.Second
	// TableCopyInterval is how often a node checks the table copy, since Consul may have lost it, or been restored to a
	// snapshot.
	TableCopyInterval = 10 * time.Second
)

// tableCopyState is what a Follower remembers of its reads of the table copy in Consul.
type tableCopyState struct {
	// hasAnswered is set once Consul has answered matchesTableCopy, even if only to say that there is no table copy, or to
	// deny the read.
	hasAnswered atomic.Bool
	// unapplied is an ownership table that was found in the table copy, and that differed from the current view. It is
	// reset to nil when the table is read from the nodes.
	unapplied atomic.Pointer[ownership.Table]
	// confirmed is the last version of the ownership table that the table copy was found to have, and since when. It lets
	// OutlastLeases wait only once for each version.
	confirmed atomic.Pointer[confirmation]
	// reconciled is the last ownership table that was found to have all pins and folders of the table copy. It lets
	// ReconciledView read the table copy only once for each version of the table.
	reconciled atomic.Pointer[ownership.Table]
}

// A confirmation says since when the table copy is known to have had a version of the ownership table, or a later one.
type confirmation struct {
	version record.Version
	since   time.Time
}

func (f *Follower) tableCopyKey() string { return path.Join(path.Dir(f.MoverKey), "folders") }

// ReadTableCopy reads the table copy from Consul, in the datacenter that opt names. If there is none, its table is empty.
func (f *Follower) ReadTableCopy(ctx context.Context, opt consul.QueryOptions) (ownership.TableCopy, error) {
	pair, err := f.Own.Get(ctx, f.tableCopyKey(), opt)
	if err != nil {
		return ownership.TableCopy{}, fmt.Errorf("read %s in Consul: %w", f.tableCopyKey(), err)
	}
	return ownership.DecodeTableCopy(pair), nil
}

// keepTableCopy brings the table copy up to date after each change of the ownership table, until ctx is done. If the
// cluster has a table, a node also does so every TableCopyInterval, and checks each time whether Consul was restored to
// a snapshot.
func (f *Follower) keepTableCopy(ctx context.Context) {
	backoff := poll.Backoff{First: RetryInterval, Last: TableCopyTimeout / 2, Random: rand.Float64}
	for view := f.awaitStart(ctx); ctx.Err() == nil; view = f.awaitStart(ctx) {
		if !f.IsNode {
			// Wait, so that a node writes the table copy first. Otherwise thousands of gateways might race to write it.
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
			_, err = f.awaitTableCopy(ctx, view.Table)
		}
		switch {
		case consulapi.IsDenied(err): // not logged, because the requests that need the table copy report the denial
			poll.Await(ctx, time.Minute, view.Replaced)
		case err != nil:
			poll.Await(ctx, backoff.Next(), view.Replaced)
		case f.IsNode && !view.Table.Version.IsZero():
			backoff.Reset()
			poll.Await(ctx, TableCopyInterval, view.Replaced)
			if view.IsOverdue(time.Now()) {
				// The running move has blocked requests for too long. Call Read, which cancels such a move. A node has
				// to do that for gateways of other datacenters, which see only the table copy and can't cancel it.
				_, _ = f.Read(ctx)
			}
		default:
			backoff.Reset()
			f.awaitNext(ctx, view)
		}
	}
}

// AwaitTableCopy returns nil when the table copy has t, or a later ownership table. Its error is meant for clients.
func (f *Follower) AwaitTableCopy(ctx context.Context, t *ownership.Table) error {
	if _, err := f.awaitTableCopy(ctx, t); err != nil {
		return f.tableCopyError(err)
	}
	return nil
}

// awaitTableCopy waits until the table copy has t, or a later ownership table, and returns the copied table.
func (f *Follower) awaitTableCopy(ctx context.Context, t *ownership.Table) (*ownership.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, TableCopyTimeout)
	defer cancel()
	backoff := poll.Backoff{First: firstRetryInterval / 4, Last: RetryInterval, Random: rand.Float64}
	var writeDenied error
	for try := 0; ; try++ {
		// A gateway writes the table copy only from its third try on. It leaves the write to the nodes at first, since
		// Consul's ACLs may allow only their token to write the table copy.
		write := writeDenied == nil && (f.IsNode || try > 1)
		copied, err := f.syncTableCopy(ctx, t, write)
		switch {
		case copied != nil:
			if last := f.tableCopy.confirmed.Load(); last == nil || last.version != t.Version {
				f.tableCopy.confirmed.Store(&confirmation{t.Version, time.Now()})
			}
			return copied, nil
		case consulapi.IsDenied(err) && !write: // the token may not even read the table copy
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

// tableCopyError explains an error of awaitTableCopy to a client.
func (f *Follower) tableCopyError(err error) error {
	return httpapi.NotReadyf("Consul has no current copy of the table of folders: check that it is up, and that the nodes' "+
		"token may write %s/ (%.180v)", path.Dir(f.MoverKey), err)
}

// syncTableCopy reads the table copy once, and updates it if it is outdated and write is true. It returns the table copy's
// ownership table, or nil if that may still be older than t.
func (f *Follower) syncTableCopy(ctx context.Context, t *ownership.Table, write bool) (*ownership.Table, error) {
	tableCopy, err := f.ReadTableCopy(ctx, consul.QueryOptions{})
	if err != nil {
		return nil, err
	} else if tableCopy.Version == t.Version {
		return t, nil
	}
	if t, err = f.restoreFromTableCopy(ctx, tableCopy); err != nil || tableCopy.Version == t.Version {
		return t, err
	} else if !write {
		return nil, nil
	}
	next := ownership.TableCopy{Version: t.Version, Table: t}
	if len(t.Folders) == 0 {
		next.Lost, next.LostIndex = tableCopy.LastEntries()
	}
	value, err := json.Marshal(next)
	if err == nil {
		err = f.Own.CheckCluster(ctx)
	}
	if err != nil {
		return nil, err
	}
	if stored, err := f.Own.CAS(ctx, &consul.KVPair{Key: f.tableCopyKey(), Value: value, ModifyIndex: tableCopy.Index}); !stored {
		return nil, err
	}
	return t, nil
}
