package follower

import (
	"context"
	"maps"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/consulapi"
	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/internal/problem"
	"ringkv/hashring/poll"
)

// This file notices that Consul was restored to a snapshot from before a release. The table then gives Consul a folder of
// which Consul has only old copies again. The snapshot has also taken the mover key back, so that key reveals it:
//
//	Consul responds ──► is the mover key from before the release? ──► make the folder's owner unknown ──► refuse

// MaxAttempts bounds how often a read or a check is repeated because owners have changed in the meantime.
const MaxAttempts = 10

// ErrKeepsMoving is the error after MaxAttempts.
var ErrKeepsMoving = problem.NotReady("these keys keep moving between Consul and ringkv: try again")

// CheckConsulNotRestored returns nil if Consul's values of the released folders were current at some time after the
// call, or if the folders for which they weren't have an unknown owner in the table. Concurrent calls share one read.
// With allowStale, any Consul server may answer, so that a stale read doesn't need Consul's leader.
func (f *Follower) CheckConsulNotRestored(ctx context.Context, allowStale bool) error {
	shared := f.restoreChecks
	if allowStale {
		shared = f.staleRestoreChecks
	}
	_, err := shared.do(ctx, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, f.detectConsulRestore(ctx, allowStale)
	})
	return err
}

// detectConsulRestore is CheckConsulNotRestored without the sharing.
func (f *Follower) detectConsulRestore(ctx context.Context, allowStale bool) error {
	for try := range MaxAttempts {
		t := f.Current().Table
		if !slices.ContainsFunc(slices.Collect(maps.Values(t.Folders)), ownership.Entry.IsReleased) {
			return nil
		}
		note, err := f.readMoverNote(ctx, consul.QueryOptions{AllowStale: allowStale})
		switch {
		case consulapi.IsDenied(err), err == nil && !note.ShowsConsulRestore(t):
			return nil
		case consulapi.IsOverloaded(err) && try < MaxAttempts-1:
			// Try again, because an error would make the outcome of the client's write unknown.
			poll.Pause(ctx, RetryInterval)
			err = ctx.Err()
		case consulapi.IsOverloaded(err):
			return httpapi.Overloaded.WithDetail("Consul refuses the read of " + f.MoverKey + " that a released folder " +
				"needs: raise its limits.request_limits, or limits.http_max_conns_per_client")
		case err == nil && allowStale: // the server that has answered may only lag behind, so ask the leader
			allowStale = false
		case err == nil:
			err = f.HandleConsulRestore(ctx, t, note)
		}
		if err != nil {
			return problem.NotReady("can't tell whether Consul has gone back to a snapshot from before a release: %.200v", err)
		}
	}
	return ErrKeepsMoving
}

// HandleConsulRestore makes the owner of each folder unknown whose release the snapshot has undone, and publishes the
// table. t is the table against which note was checked. If the table has changed since, it is only published.
func (f *Follower) HandleConsulRestore(ctx context.Context, t *ownership.Table, note ownership.MoverNote) error {
	if err := f.Own.CheckCluster(ctx); err != nil {
		return err
	}
	_, err := f.Edit(ctx, func(stored *ownership.Table) bool {
		return stored.Version == t.Version && stored.MarkUnknown(note, f.Router.Now())
	})
	if err == nil {
		_, err = f.Read(ctx)
	}
	return err
}

// ReadForMove is like Read, but also checks for a restore of Consul, rather than waiting for a node to notice one.
func (f *Follower) ReadForMove(ctx context.Context) (*ownership.View, error) {
	view, err := f.Read(ctx)
	if err == nil {
		err = f.detectConsulRestore(ctx, false)
	}
	if err == nil && view != f.Current() {
		return f.Read(ctx)
	}
	return view, err
}
