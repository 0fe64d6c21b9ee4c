package migration

import (
	"context"
	"maps"
	"slices"
)

// This file notices that Consul was restored to a snapshot from before a release. The table then gives Consul a folder of
// which it has only the old copies again. The mover key has gone back with them.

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
	}
	return n.Folders == nil || then.In == unknown && then.Turn == present.Turn && !n.Copied
}

// noticeSnapshot makes a released folder unknown if the mover key is from before that. Consul has then been restored to a
// snapshot, and has the old copies again. t must have been read before the call.
func (m *Migration) noticeSnapshot(ctx context.Context, t *table) error {
	isReleased := func(o owner) bool { return o.In == inConsul && o.Turn > 0 }
	if !slices.ContainsFunc(slices.Collect(maps.Values(t.Folders)), isReleased) {
		return nil
	}
	note, index, err := m.readNote(ctx)
	doubt := func(t *table) bool {
		next := owner{In: unknown, Was: unknown, Turn: t.Folders.lastTurn() + 1, Since: m.Router.Now().UTC()}
		return t.reassign(slices.Collect(maps.Keys(note.Folders)), func(folder string, present owner) owner {
			if index > 0 && note.precedes(folder, present) {
				return next
			}
			return present
		})
	}
	if trial := *t; err != nil || !doubt(&trial) {
		return err
	} else if err := m.Own.CheckCluster(ctx); err != nil {
		return err
	}
	_, err = m.update(ctx, func(now *table) bool { return now.version == t.version && doubt(now) })
	return err
}

// readForMove is read, without waiting for a node to notice a snapshot of Consul.
func (m *Migration) readForMove(ctx context.Context) (*layout, error) {
	l, err := m.read(ctx)
	if err != nil {
		return nil, err
	} else if err := m.noticeSnapshot(ctx, l.table); err != nil && !isDenied(err) {
		return nil, notReady("can't tell whether Consul has gone back to a snapshot: %.200v", err)
	}
	return m.read(ctx)
}
