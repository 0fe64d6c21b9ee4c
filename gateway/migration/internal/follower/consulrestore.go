package follower

import (
	"context"
	"maps"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
)

// This file detects that Consul was restored to a snapshot that was taken while ringkv owned a folder, although
// that folder has since been released (moved back to Consul). The ownership table then says that Consul owns the
// folder, of which Consul has only old copies. The mover key, in which movers record their progress in Consul, has
// gone back to the snapshot too, and so reveals the restore:
//
//	Consul responds ──► is the mover key from before the release? ──► make the folder's owner unknown ──► refuse

// MaxAttempts bounds how often a read or a check is tried while owners keep changing. It also bounds the tries of
// the check for a restore while Consul is overloaded.
const MaxAttempts = 10

// ErrKeepsMoving is the error of a request whose keys have changed their owner during each of MaxAttempts tries.
var ErrKeepsMoving = httpapi.NotReadyf("these keys keep moving between Consul and ringkv: try again")

// CheckConsulNotRestored checks whether Consul was restored to a snapshot that was taken before a folder moved back
// from ringkv to Consul, and if so makes the owner of the affected folders unknown in the ownership table. It
// returns nil once that is done, or if there was no such restore. It also returns nil, without a check, if this
// process's token may not read f.MoverKey, the key in Consul in which movers record their progress. Call it only
// after the table has been read.
//
// Concurrent calls share one read of Consul, which begins after each of them. With allowStale, any Consul server may
// answer that there was no restore, so that a client's stale read doesn't need Consul's leader.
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

// detectConsulRestore does the work of CheckConsulNotRestored, by a read of Consul that no other request shares.
func (f *Follower) detectConsulRestore(ctx context.Context, allowStale bool) error {
	for try := range MaxAttempts {
		// Get the ownership table before reading the movers' progress from Consul. In the other order, a move back
		// to Consul that ends between the two reads would look as if Consul was restored to a snapshot.
		t := f.Current().Table
		if !slices.ContainsFunc(slices.Collect(maps.Values(t.Folders)), ownership.Entry.IsReleased) {
			return nil
		}
		note, err := f.readMoverNote(ctx, consul.QueryOptions{AllowStale: allowStale})
		switch {
		case consulapi.IsDenied(err), err == nil && !note.ShowsConsulRestore(t):
			return nil
		case consulapi.IsOverloaded(err) && try < MaxAttempts-1:
			// Retry while Consul is overloaded. This check may follow a client's write, whose outcome an error would
			// make unknown.
			poll.Pause(ctx, RetryInterval)
			err = ctx.Err()
		case consulapi.IsOverloaded(err):
			return httpapi.Overloaded.WithDetail("Consul refuses the read of " + f.MoverKey + " that a released folder " +
				"needs: raise its limits.request_limits, or limits.http_max_conns_per_client")
		case err == nil && allowStale:
			// The mover note looks as if Consul was restored to a snapshot. But it comes from a stale read, whose
			// Consul server may only lag behind, so read the note again from Consul's leader.
			allowStale = false
		case err == nil:
			err = f.HandleConsulRestore(ctx, t, note)
		}
		if err != nil {
			return httpapi.NotReadyf("can't tell whether Consul has gone back to a snapshot from before a release: %.200v", err)
		}
	}
	return ErrKeepsMoving
}

// HandleConsulRestore is called when note, the progress that movers have recorded in Consul, shows that Consul was
// restored to a snapshot. It sets the owner to unknown for each folder that has moved back to Consul, but was still
// ringkv's, or was moving, at the time of the snapshot. Then it refreshes the view. t is the ownership table
// against which the note was checked, and must have been read before the note. If the table has changed since, only
// the view is refreshed.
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

// ReadForMove reads the ownership table as Read does, and also checks whether Consul was restored to a snapshot
// that was taken before a folder moved back to Consul. So a mover doesn't depend on the nodes' periodic check for
// that.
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
