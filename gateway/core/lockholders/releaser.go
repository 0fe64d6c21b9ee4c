package lockholders

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// This file frees the keys of a session that a client has just destroyed, before that client gets its response:
//
//	ask all nodes   which keys does the session hold? Most sessions hold none or one
//	ask Consul      has it ended? A destroy also succeeds in another datacenter, which ends no session here
//	free the keys   as the nodes are about to
//
// Whatever fails or takes too long is left to the nodes: see repair.Unlock.

const (
	// freeTimeout bounds the delay of a destroy.
	freeTimeout = time.Second
	// findTimeout bounds the wait for nodes to name the keys, which leaves time to free those that the others have named.
	findTimeout = freeTimeout / 2
	// slowNodeWait is how long the last nodes may take to name their keys, once the others include a replica of each lock.
	slowNodeWait = 100 * time.Millisecond
	// maxSessions bounds the sessions whose keys are being freed, and maxKeys the keys of each.
	maxSessions = 64
	maxKeys     = 32
	// maxNodeQueries bounds the nodes that are being asked about one session.
	maxNodeQueries = 16
)

// A Cluster admits requests and tells the time. program.Gate implements it, and httpapi.Cluster documents the methods.
type Cluster interface {
	Admit(ctx context.Context) error
	Now() time.Time
}

// ReleaserOptions are the dependencies of a Releaser. All are required.
type ReleaserOptions struct {
	Sessions Sessions
	Store    Store
	Cluster  Cluster
	View     func() *placement.View // returns nil until a placement is known
	// Locks is nodeclient.Client.Locks.
	Locks func(ctx context.Context, m placement.Member, prefix string, sessions []string) (map[string]string, error)
	Log   *slog.Logger
}

// A Releaser frees the keys of destroyed sessions. It is safe for concurrent use.
type Releaser struct {
	opt     ReleaserOptions
	permits *semaphore.Weighted
}

// NewReleaser returns a Releaser.
func NewReleaser(opt ReleaserOptions) *Releaser {
	return &Releaser{opt: opt, permits: semaphore.NewWeighted(maxSessions)}
}

// FreeKeys releases or deletes the keys of a session if it has ended, for at most freeTimeout. As in Consul, that needs no
// rights on the keys. So FreeKeys returns nothing, from which a client could learn of them.
func (r *Releaser) FreeKeys(ctx context.Context, session string) {
	ctx, cancel := context.WithTimeout(ctx, freeTimeout)
	defer cancel()
	if err := r.freeKeys(ctx, session); err != nil {
		r.opt.Log.Debug("the keys of a destroyed session are left to the nodes", "error", err)
	}
}

func (r *Releaser) freeKeys(ctx context.Context, session string) error {
	if err := r.permits.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.permits.Release(1)
	if err := r.opt.Cluster.Admit(ctx); err != nil {
		return err
	}
	keys, more := r.findKeys(ctx, session)
	if len(keys) == 0 {
		return nil
	}
	if _, alive, err := r.opt.Sessions.Look(ctx, session); alive || err != nil {
		return err
	}
	freed, now := map[string]bool{}, r.opt.Cluster.Now()
	for len(keys) > 0 {
		var frees errgroup.Group
		frees.SetLimit(maxKeys)
		for _, key := range keys {
			if ctx.Err() != nil {
				break
			}
			freed[key] = true
			frees.Go(func() error { return Free(ctx, r.opt.Store, key, session, now) })
		}
		if err := frees.Wait(); err != nil || !more {
			return err
		}
		keys, more = r.findKeys(ctx, session)
		keys = slices.DeleteFunc(keys, func(key string) bool { return freed[key] }) // a replica may be behind
	}
	return ctx.Err()
}

// findKeys returns the keys that some node stores with the session as their holder. more says that a node may
// have further ones.
func (r *Releaser) findKeys(ctx context.Context, session string) (keys []string, more bool) {
	view := r.opt.View()
	if view == nil {
		return nil, false
	}
	type reply struct {
		holders map[string]string
		err     error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A majority of its replicas has each acknowledged lock, so a minority of one replica set may be missing.
	missing, minority := len(view.Document().Nodes), (view.Document().Replicas-1)/2
	nodes := view.Nodes()
	if len(view.Down()) > minority { // a node that fails its check may still respond
		nodes = slices.Concat(nodes, view.Down())
	}
	replies, permits := make(chan reply, len(nodes)), make(chan struct{}, maxNodeQueries)
	for _, n := range nodes {
		go func() {
			permits <- struct{}{}
			holders, err := r.opt.Locks(ctx, n.Member(), "", []string{session})
			<-permits
			replies <- reply{holders, err}
		}()
	}
	found, stragglers := map[string]string{}, time.AfterFunc(findTimeout, cancel)
	defer stragglers.Stop()
	for range nodes {
		reply := <-replies
		if reply.err != nil {
			continue
		}
		maps.Copy(found, reply.holders)
		more = more || len(reply.holders) >= nodeclient.MaxLocks
		missing--
		if missing == minority {
			stragglers.Reset(slowNodeWait)
		}
	}
	return slices.Sorted(maps.Keys(found)), more
}
