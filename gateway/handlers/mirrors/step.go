package mirrors

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/handlers/preflight"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

const (
	stepPath           = "/mirrors/"
	maxCheckpointBytes = 8 << 10
	// maxMirrors bounds the mirrors that aren't promoted, since each is a series in the metrics of every gateway.
	maxMirrors = 1000
)

// step stores some keys of a folder and the folder's checkpoint in one transaction. Its version is marked, so that a mirror
// can tell its own writes from those of others without remembering them.
func (h handlers) step(w http.ResponseWriter, r *http.Request) error {
	route := apply.Route{Path: stepPath, HasCheckpoint: true}
	folder, dryRun, err := apply.ParseURL(r, route)
	if err == nil && folder != "" {
		err = httpapi.CheckStorable(folder)
	}
	if err != nil {
		return err
	}
	var next checkpoint.Checkpoint
	route.Records = func(_ authz.Set, changes []changeset.Change, _ func(int) error) (_ []record.Record, err error) {
		next, err = checkpointIn(changes, folder)
		if err == nil && !next.Promoted { // a mirror can always be ended
			err = h.checkMayRun(r.Context(), next)
		}
		if err != nil {
			return nil, err
		}
		return recordsOf(changes)
	}
	deletedUntil, _ := record.ParseVersion(r.Header.Get(checkpoint.DeletedUntilHeader)) // zero without one
	route.IsUnexpectedDeletion = func(c changeset.Change, tombstone record.Version) bool {
		isUnverified := !next.Verified.IsZero() && tombstone.After(record.Later(next.Verified, deletedUntil))
		// A key with a TTL has probably expired.
		return isUnverified && !tombstone.IsMirrored() && c.Expires == 0 && c.Key != checkpoint.Key(folder)
	}
	err = h.Changes.Serve(w, preflight.Marked(r.WithContext(record.AsMirror(r.Context()))), route)
	if err == nil && !dryRun {
		h.Checkpoints.noteStep(next)
	}
	return err
}

// checkpointIn returns the folder's new checkpoint, with the version that the step expects its key to have.
func checkpointIn(changes []changeset.Change, folder string) (next checkpoint.Checkpoint, _ error) {
	key := checkpoint.Key(folder)
	i := slices.IndexFunc(changes, func(c changeset.Change) bool { return c.Key == key })
	if i < 0 {
		return next, httpapi.BadRequest.WithDetail("a mirror's step must store the checkpoint " + key +
			": to change only keys, use /apply/")
	}
	change := changes[i]
	switch {
	case change.Value == nil || change.HasMetadata():
		return next, httpapi.BadRequest.WithDetail("a checkpoint has a value, and no type, flags or expiry time")
	case len(change.Value) > maxCheckpointBytes:
		return next, httpapi.BadRequest.WithDetail(fmt.Sprintf("a checkpoint has at most %d bytes, and this one has "+
			"%d: exclude fewer prefixes", maxCheckpointBytes, len(change.Value)))
	}
	next, err := parse(key, change.Value)
	if err != nil {
		return next, httpapi.BadRequest.WithDetail("the checkpoint is not valid: " + err.Error())
	}
	next.Version = change.Version
	return next, nil
}

// checkMayRun returns an error if Consul owns the mirror's folder, or if the mirror is new and one too many.
func (h handlers) checkMayRun(ctx context.Context, c checkpoint.Checkpoint) error {
	if h.CheckOwned != nil && c.Folder != "" { // a step without keys would otherwise vouch for such a folder
		if err := h.CheckOwned(ctx, []string{c.Folder}); err != nil {
			return err
		}
	}
	if !c.Version.IsZero() {
		return nil
	}
	all, err := h.Checkpoints.Read(ctx)
	if err != nil {
		return apply.About("", err)
	}
	others := slices.DeleteFunc(all, func(o checkpoint.Checkpoint) bool { return o.Promoted || o.Folder == c.Folder })
	if len(others) >= maxMirrors {
		return httpapi.Conflict.WithDetail(fmt.Sprintf("this cluster has %d mirrors, and takes no more: end some with "+
			"ringkv promote, or mirror their common folder", len(others)))
	}
	return nil
}

func recordsOf(changes []changeset.Change) ([]record.Record, error) {
	records := make([]record.Record, len(changes))
	for i, c := range changes {
		rec, err := recordOf(c)
		if err != nil {
			return nil, apply.About(c.Key, err)
		}
		records[i] = rec
	}
	return records, nil
}

// recordOf returns the record that a change stores. Unlike /apply/, it takes each name and type that the source can have,
// and leaves the type as it is.
func recordOf(c changeset.Change) (record.Record, error) {
	rec := record.Record{Key: c.Key, Value: c.Value, Deleted: c.Delete, Expires: c.Expires}
	isPut := c.Value != nil && !c.Delete
	isDeletion := c.Delete && c.Value == nil && !c.HasMetadata()
	if c.Check || (!isPut && !isDeletion) {
		return rec, httpapi.BadRequest.WithDetail(`a key of a mirror's step needs either a value, or only "delete":true`)
	}
	if c.Flags != nil {
		rec.Flags = *c.Flags
	}
	if c.Type != nil {
		rec.Type = *c.Type
	}
	if _, err := httpapi.ValueType(http.Header{"Content-Type": {rec.Type}}); err != nil {
		return rec, err
	}
	return rec, httpapi.CheckStorable(c.Key)
}
