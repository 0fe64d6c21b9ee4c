package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/capacity"
	"ringkv/hashring"
	"ringkv/hashring/protocol/usage"
)

// This file makes the first copy a bulk job: see package capacity. Later batches are ordinary writes, since a client of the
// source may create keys without end.

// errNoRoom goes with the target's answer that the first copy doesn't fit.
var errNoRoom = errors.New("can't make the first copy")

// isFirstCopy reports whether no batch has arrived completely since the mirror began, or started over.
func (r *run) isFirstCopy() bool { return r.at.Time.IsZero() }

// checkRoom returns an error if what is left of the first copy doesn't fit into the target.
func (r *run) checkRoom(ctx context.Context, need capacity.Need) error {
	if !r.isFirstCopy() {
		return nil
	}
	if need == nil {
		need = capacity.Need{}
	}
	err := r.Target.CheckRoom(ctx, need)
	if client.IsFull(err) {
		r.size = folderSize{} // the source may shrink
		return fmt.Errorf("%w: %w", errNoRoom, err)
	}
	return err
}

// A folderSize is the size of the source's folder, without the excluded keys.
type folderSize struct {
	keys       int
	valueBytes int64
	isKnown    bool
	// isUnavailable says that the source has rejected the question, so that only a survey can tell.
	isUnavailable bool
}

// checkEstimatedRoom is checkRoom for a first copy of which only one chunk is known.
func (r *run) checkEstimatedRoom(ctx context.Context, chunk *effect) error {
	var sample capacity.Bytes
	for _, need := range chunk.need {
		sample = sample.Plus(need)
	}
	// The chunk tells what a key needs besides its value, and the source how large the values are.
	keysLeft := int64(max(r.size.keys-r.at.Keys-r.expiringKeys, chunk.changes))
	meanValue := r.size.valueBytes / int64(max(r.size.keys, 1))
	perKey := capacity.Bytes{Memory: sample.Memory / int64(chunk.changes),
		Disk: (sample.Disk-chunk.valueBytes)/int64(chunk.changes) + meanValue}
	need := capacity.Need{}
	for slot := range hashring.Slots {
		need[slot] = capacity.Bytes{Memory: perKey.Memory * keysLeft / hashring.Slots, Disk: perKey.Disk * keysLeft / hashring.Slots}
	}
	return r.checkRoom(ctx, need)
}

// storesUnsurveyed reports whether the mirror may store chunks of a first copy before it has seen the whole source.
func (r *run) storesUnsurveyed() bool {
	startsEmpty := r.Replace == nil && r.at.Keys+r.expiringKeys == 0
	return r.isFirstCopy() && r.approved == nil && (r.at.Cluster != "" || startsEmpty)
}

// measureIfNeeded asks the source for the size of its folder, if checkEstimatedRoom may need that. It comes before the stream,
// which would otherwise have to stand still, or to be read again.
func (r *run) measureIfNeeded(ctx context.Context) error {
	if r.size.isKnown || r.size.isUnavailable || !r.storesUnsurveyed() {
		return nil
	}
	size, err := r.sizeOf(ctx, r.From)
	for i, prefix := range r.Exclude {
		if err != nil || hasAnyPrefix(prefix, r.Exclude[:i]) {
			continue
		}
		var excluded folderSize
		excluded, err = r.sizeOf(ctx, r.From+prefix)
		size.keys, size.valueBytes = size.keys-excluded.keys, size.valueBytes-excluded.valueBytes
	}
	if err != nil && (ctx.Err() != nil || r.mayRetry(sourceError{err})) {
		return sourceError{err}
	}
	size.isKnown, size.isUnavailable = err == nil, err != nil
	r.size = size
	return nil
}

func (r *run) sizeOf(ctx context.Context, prefix string) (size folderSize, _ error) {
	err := r.Source.FetchLines(ctx, client.Request{Path: "/du", Query: url.Values{"prefix": {prefix}}},
		client.Decoding(func(f usage.Folder) error {
			size.keys, size.valueBytes = size.keys+int(f.Keys), size.valueBytes+f.Bytes
			return nil
		}))
	return size, err
}
