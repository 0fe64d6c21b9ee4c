package mirror

import (
	"context"
	"errors"
	"fmt"

	"ringkv/deploy/internal/client"
	"ringkv/gateway/record"
	"ringkv/gateway/room"
)

// This file makes the first copy a bulk job: see package room. Later batches are ordinary writes, since a client of the
// source may create keys without end.

// errNoRoom goes with the target's answer that the first copy doesn't fit.
var errNoRoom = errors.New("can't make the first copy")

// isFirstCopy reports whether no batch has arrived completely since the mirror began, or started over.
func (r *run) isFirstCopy() bool { return r.at.Time.IsZero() }

// checkRoom returns an error if the changes are what is left of the first copy, and don't fit into the target. Deletions
// count as room, since they go first once the target is full.
func (r *run) checkRoom(ctx context.Context, changes []*change) error {
	if !r.isFirstCopy() {
		return nil
	}
	need := room.Need{}
	for _, c := range changes {
		var before room.Bytes
		if now := r.keys[c.key]; now.exists() {
			before = room.Of(record.Record{Key: c.key, Expires: now.expires})
			before.Disk += int64(now.valueBytes)
		}
		need.Add(c.key, before, room.Of(record.Record{Key: c.key, Type: c.contentType, Value: c.value, Expires: c.expires,
			Deleted: c.isDeletion()}))
	}
	err := r.Target.CheckRoom(ctx, need)
	if client.IsFull(err) {
		return fmt.Errorf("%w: %w", errNoRoom, err)
	}
	return err
}
