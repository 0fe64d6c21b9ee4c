package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/checkpoint"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/keyname"
	"ringkv/gateway/record"
)

// This file turns the source's stream into batches.

const (
	heartbeat  = 5 * time.Second
	maxSilence = 3 * heartbeat
)

// errNoClusterID passes when a gateway that has just started learns the ID.
var errNoClusterID = errors.New("the gateway doesn't know its cluster's ID yet")

// errEnough ends the stream of a run with Once.
var errEnough = errors.New("no more batches are needed")

// errNeedsReset ends a stream after a batch that needsReset. The mirror resumes first all the same, since a reset of a
// folder whose last keys were deleted meanwhile would stop it.
var errNeedsReset = errors.New("the copy has to be compared with all keys")

// A sourceError is a failure of the source. Its advice names the source's flag and variables.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }

func (e sourceError) Error() string {
	if _, isFailure := errors.AsType[*client.Failure](e.error); isFailure {
		return "the source: " + client.ForSource(e.error.Error())
	}
	return "the source: " + e.error.Error()
}

// readSource adds the batches behind a checkpoint to a queue, and returns why the stream has ended. It uses only those
// options that never change, so it may run beside the other methods.
//
// It asks for snapshots, since only such a stream names its cluster. A batch that is no snapshot has whole transactions
// too, and a busy folder may never have another kind.
func (r *run) readSource(ctx context.Context, at checkpoint.Checkpoint, to *queue) error {
	query := url.Values{"snapshot": {""}, "mirror": {""}, "heartbeat": {heartbeat.String()}, "cursor": {at.Cursor}}
	err := r.readStream(ctx, query, at.NoSessionKeys, to)
	if errors.Is(err, errNeedsReset) {
		query.Del("cursor")
		err = r.readStream(ctx, query, false, to)
	}
	if hasStatus(err, http.StatusBadRequest) { // an older gateway refuses the parameter
		query.Del("mirror")
		err = r.readStream(ctx, query, false, to)
	}
	return sourceError{err}
}

// readStream is readSource for one request. noSessionKeys describes the copy of the request's cursor.
func (r *run) readStream(ctx context.Context, query url.Values, noSessionKeys bool, to *queue) error {
	b := newBatch()
	b.noSessionKeys = noSessionKeys
	request := client.Request{Path: "/watch/", Key: r.From, Query: query}
	return r.Source.FollowLines(ctx, request, maxSilence, func(line []byte) error {
		isComplete, err := r.addLine(b, line)
		if err != nil || !isComplete {
			return err
		}
		b.noSessionKeys = b.source != nil && (b.noSessionKeys || b.isReset)
		end := b.batchEnd
		switch err := to.add(ctx, b); {
		case err != nil:
			return err
		case end.needsReset():
			return errNeedsReset
		case r.Once:
			return errEnough
		}
		b = newBatch()
		b.batchEnd = end
		return nil
	})
}

// A streamLine is any line of /watch/ but that of a value.
type streamLine struct {
	client.WatchLine
	Cluster       string
	Error, Detail string
	Retryable     bool
	Source        *checkpoint.Source
}

// addLine adds a line of the stream to a batch, and reports whether it was the last one.
func (r *run) addLine(b *batch, text []byte) (isComplete bool, _ error) {
	// Most lines are values, which keyfile reads faster than a JSON decoder.
	if bytes.HasPrefix(text, []byte(`{"key"`)) && !bytes.HasSuffix(text, []byte(`"delete":true}`+"\n")) {
		return false, r.addValue(b, text)
	}
	var line streamLine
	if err := client.Decode(text, &line); err != nil {
		return false, err
	}
	switch key := line.Key + string(line.KeyBase64); {
	case line.Error != "":
		return false, &client.Failure{Answer: client.Answer{Error: line.Error, Detail: line.Detail}, Transient: line.Retryable}
	case line.Filtered:
		return false, fmt.Errorf("the token can't read all keys of %s, and the others would look deleted, so the mirror "+
			"stops. Set RINGKV_FROM_TOKEN to a token that can read them all", Name(r.From))
	case line.Cursor != "" && line.Cluster == "":
		return false, errNoClusterID
	case line.Cursor != "":
		b.cluster, b.cursor, b.time = line.Cluster, line.Cursor, line.Time
		return true, nil
	case line.Source != nil:
		b.source = line.Source
	case line.Reset:
		b.isReset = true
	case line.Delete:
		return false, r.addChange(b, record.Record{Key: key, Deleted: true}, len(text))
	case key != "":
		return false, r.addValue(b, text)
	}
	return false, nil // later releases may add other kinds of lines
}

func (r *run) addValue(b *batch, line []byte) error {
	plain, holder, err := keyfile.CutHolder(line)
	if err != nil {
		return fmt.Errorf("%w: %w", client.ErrUnreadable, err)
	}
	rec, err := keyfile.ParseLine(plain)
	if err != nil {
		return fmt.Errorf("%w: %w", client.ErrUnreadable, err)
	}
	rec.Lock = holder.Lock()
	return r.addChange(b, rec, len(line))
}

// addChange adds a record of the source to a batch, unless its key is excluded.
func (r *run) addChange(b *batch, rec record.Record, lineBytes int) error {
	name, isInFolder := strings.CutPrefix(rec.Key, r.From)
	if !isInFolder {
		return fmt.Errorf("%w: the stream of %s has the key %s", client.ErrUnreadable, Name(r.From), output.Printable(rec.Key))
	}
	if hasAnyPrefix(name, r.Exclude) {
		for _, prefix := range r.Exclude {
			b.usedExcludes[prefix] = b.usedExcludes[prefix] || strings.HasPrefix(name, prefix)
		}
		return nil
	}
	if err := keyname.Check(r.Folder + name); err != nil && !rec.Deleted && !rec.EndsWithSession() {
		return fmt.Errorf("%s can't be copied into %s: %w. Rename or delete it", output.Printable(rec.Key), Name(r.Folder), err)
	}
	rec.Key = r.Folder + name
	b.changes[rec.Key] = changeOf(rec)
	b.bytes += lineBytes
	return nil
}

func hasAnyPrefix(name string, prefixes []string) bool {
	for _, prefix := range prefixes {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}
