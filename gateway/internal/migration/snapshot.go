package migration

import (
	"context"
	"maps"
	"net/http"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/poll"
)

// This file notices that Consul was restored to a snapshot from before a release. The table then gives Consul a folder of
// which it has only the old copies again. The mover key has gone back with them, so each request looks at that:
//
//	Consul responds ──► is the mover key from before the release? ──► make the folder unknown ──► rules 1 and 2

// precedes reports whether the note is from when ringkv had a folder that has been released since.
func (n moverNote) precedes(folder string, present owner) bool {
	_, then, _ := n.Folders.of(folder)
	switch {
	case present.In != inConsul:
		return false
	case then.In == inRingkv:
		return then.Turn < present.Turn
	case present.Release == "": // the release has copied nothing, or release 0.4 has written the table since
		return false
	case n.ID == present.Release:
		return !n.Copied
	}
	return n.Folders == nil || then.In == unknown && then.Turn <= present.Turn
}

// disown makes the folders of t unknown whose release the note precedes. It reports whether there are any.
func (m *Migration) disown(t *table, note moverNote) bool {
	next := owner{In: unknown, Was: unknown, Turn: t.Folders.lastTurn() + 1, Since: m.Router.Now().UTC()}
	return note.index > 0 && t.reassign(slices.Collect(maps.Keys(note.Folders)), func(folder string, present owner) owner {
		if note.precedes(folder, present) {
			_, then, _ := note.Folders.of(folder)
			next.NoCopy = then.NoCopy
			return next
		}
		return present
	})
}

// showsSnapshot reports whether the note precedes a release that t has. t must have been read before the note.
func (m *Migration) showsSnapshot(t *table, note moverNote) bool { return m.disown(new(*t), note) }

// afterSnapshot stores what disown makes of t, unless t is outdated, and publishes the table.
func (m *Migration) afterSnapshot(ctx context.Context, t *table, note moverNote) error {
	if err := m.Own.CheckCluster(ctx); err != nil {
		return err
	}
	_, err := m.update(ctx, func(now *table) bool { return now.version == t.version && m.disown(now, note) })
	if err == nil {
		_, err = m.read(ctx)
	}
	return err
}

// checkSnapshot returns nil if the table gives Consul no folder that a snapshot had taken back before the call. With
// stale, any server of Consul may say that all is well. A table must be known.
func (m *Migration) checkSnapshot(ctx context.Context, stale bool) error {
	for try := range maxAttempts {
		t := m.last.Load().table
		if !slices.ContainsFunc(slices.Collect(maps.Values(t.Folders)), owner.isReleased) {
			return nil
		}
		note, err := m.readNote(ctx, consul.QueryOptions{AllowStale: stale})
		switch {
		case isDenied(err), err == nil && !m.showsSnapshot(t, note):
			return nil
		case isOverloaded(err) && try < maxAttempts-1: // an error would make the outcome of a write unknown
			poll.Pause(ctx, retryInterval)
			err = ctx.Err()
		case isOverloaded(err):
			return httpapi.Overloaded.WithDetail("Consul refuses the read of " + m.MoverKey + " that a released folder " +
				"needs: raise its limits.request_limits, or limits.http_max_conns_per_client")
		case err == nil && stale: // that server may just be behind
			stale = false
		case err == nil:
			err = m.afterSnapshot(ctx, t, note)
		}
		if err != nil {
			return notReady("can't tell whether Consul has gone back to a snapshot from before a release: %.200v", err)
		}
	}
	return errKeepsMoving
}

// checkReleased is checkSnapshot for a request that Consul has served from a released folder. A read with ?stale must
// not need Consul's leader.
func (m *Migration) checkReleased(ctx context.Context, r *http.Request, k kind) error {
	if m.datacenterOf(r) != "" && m.Datacenter() != "" { // see inDatacenter
		return nil
	}
	query := r.URL.Query()
	shared, stale := m.noteReads, k != writing && (query.Has("stale") || query.Has("max_stale"))
	if stale {
		shared = m.staleNoteReads
	}
	return shared.do(ctx, func(ctx context.Context) error { return m.checkSnapshot(ctx, stale) })
}

// readForMove is read, without waiting for a node to notice a snapshot of Consul.
func (m *Migration) readForMove(ctx context.Context) (*layout, error) {
	if _, err := m.read(ctx); err != nil {
		return nil, err
	}
	err := m.checkSnapshot(ctx, false)
	return m.last.Load(), err
}
