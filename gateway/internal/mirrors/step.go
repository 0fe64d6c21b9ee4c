package mirrors

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"ringkv/gateway/changeset"
	"ringkv/gateway/checkpoint"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/apply"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/record"
)

const (
	stepPath           = "/mirrors/"
	maxCheckpointBytes = 8 << 10
)

// step stores some keys of a folder and the folder's checkpoint in one transaction.
func (h handlers) step(w http.ResponseWriter, r *http.Request) error {
	folder := r.URL.Path[len(stepPath):]
	if folder != "" {
		if err := httpapi.CheckStorable(folder); err != nil {
			return err
		}
	}
	records := func(_ guard.Set, changes []changeset.Change, _ func(int) error) ([]record.Record, error) {
		if err := h.checkCheckpoint(r.Context(), folder, changes); err != nil {
			return nil, err
		}
		return recordsOf(changes)
	}
	return h.Changes.Serve(w, r, apply.Route{Path: stepPath, Records: records, HasCheckpoint: true})
}

// checkCheckpoint returns an error unless one of the changes stores a valid checkpoint of the folder.
func (h handlers) checkCheckpoint(ctx context.Context, folder string, changes []changeset.Change) error {
	key := checkpoint.Key(folder)
	i := slices.IndexFunc(changes, func(c changeset.Change) bool { return c.Key == key })
	if i < 0 {
		return httpapi.BadRequest.WithDetail("a mirror's step must store the checkpoint " + key +
			": to change only keys, use /apply/")
	}
	change := changes[i]
	switch {
	case change.Value == nil || change.HasMetadata():
		return httpapi.BadRequest.WithDetail("a checkpoint has a value, and no type, flags or expiry time")
	case len(change.Value) > maxCheckpointBytes:
		return httpapi.BadRequest.WithDetail(fmt.Sprintf("a checkpoint has at most %d bytes, and this one has %d: "+
			"exclude fewer prefixes", maxCheckpointBytes, len(change.Value)))
	}
	next, err := parse(key, change.Value)
	if err != nil {
		return httpapi.BadRequest.WithDetail("the checkpoint is not valid: " + err.Error())
	}
	// A step without keys must not vouch for a folder that has gone to Consul. Its mirror can still be ended.
	if h.CheckOwned == nil || next.Promoted || folder == "" {
		return nil
	}
	return h.CheckOwned(ctx, []string{folder})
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
	if c.Check || !isPut && !isDeletion {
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
