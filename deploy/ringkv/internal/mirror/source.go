package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file turns the source's stream into parts.

const (
	heartbeat  = 5 * time.Second
	maxSilence = 3 * heartbeat
)

// errNoClusterID passes when a gateway that has just started learns the ID.
var errNoClusterID = errors.New("the gateway doesn't know its cluster's ID yet")

// errNeedsReset ends a stream after a batch that needsReset. The mirror resumes first all the same, since a reset of a
// folder whose last keys were deleted meanwhile would stop it.
var errNeedsReset = errors.New("the copy has to be compared with all keys")

// A sourceError is a failure of the source.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }

func (e sourceError) Error() string { return "the source: " + e.error.Error() }

// A streamRequest is what the mirror asks the source for.
type streamRequest struct {
	from partEnd
	// See comparison.go for the other fields.
	compareAfter string
	resend       []checkpoint.Range
	bookmark     string
	rejection    error // the source's response to them, after which they are left out
}

func (r *run) queryOf(request streamRequest) url.Values {
	query := url.Values{"paged": {""}, "heartbeat": {heartbeat.String()}, "cursor": {request.from.cursor}}
	if request.rejection == nil {
		query["compare"], query["exclude"] = []string{request.compareAfter}, r.Exclude
		for _, keys := range request.resend {
			query.Add("resend", keys.String())
		}
		if r.Once {
			query.Set("unpaced", "")
		}
		if request.bookmark != "" {
			query.Set("bookmark", request.bookmark)
		}
	}
	return query
}

// readSource adds the parts of a stream to a queue, and returns why the stream has ended. It uses only those options that
// never change, so it may run beside the other methods.
func (r *run) readSource(ctx context.Context, request streamRequest, to *queue) error {
	err := r.readStream(ctx, request, to)
	if status := client.FailureOf(err).Status; status == http.StatusBadRequest || status == http.StatusRequestURITooLong ||
		status == http.StatusRequestHeaderFieldsTooLarge {
		request.rejection = err
		err = r.readStream(ctx, request, to)
	}
	if errors.Is(err, errNeedsReset) {
		request.from, request.resend, request.bookmark = partEnd{}, nil, ""
		err = r.readStream(ctx, request, to)
	}
	return sourceError{err}
}

// readStream is readSource for one request.
func (r *run) readStream(ctx context.Context, request streamRequest, to *queue) error {
	s := newSplitter(&r.Options, partEnd{noSessionKeys: request.from.noSessionKeys, rejection: request.rejection})
	watch := client.Request{Path: "/watch/", Key: r.From, Query: r.queryOf(request)}
	return r.Source.FollowLines(ctx, watch, maxSilence, func(line []byte) error {
		p, err := s.addLine(line)
		if err != nil || p == nil {
			return err
		}
		needsReset := p.endsBatch && p.needsReset()
		if err := to.add(ctx, p); err != nil || !needsReset {
			return err
		}
		return errNeedsReset
	})
}

// A splitter collects the lines of one stream into parts.
type splitter struct {
	*Options
	part     *part
	lastKey  string // the last one of a page, by its name in the target
	hasReset bool   // the stream has listed the folder from its first key
}

func newSplitter(o *Options, start partEnd) *splitter {
	s := &splitter{Options: o, part: newPart()}
	s.part.partEnd, s.part.opensStream = start, true
	return s
}

// A streamLine is any line of /watch/ but that of a value.
type streamLine struct {
	client.WatchLine
	Cluster       string
	Error, Detail string
	Retryable     bool
	Source        *checkpoint.Source
	Page, Partial bool
	Resent        bool
	Digest        *checkpoint.Digest
	Bookmark      string
	After         []byte
	UpTo          []byte `json:"up_to"`
}

// addLine takes a line of the stream, and returns the part that it completes, if any.
func (s *splitter) addLine(text []byte) (*part, error) {
	// Most lines are values, which keyfile reads faster than a JSON decoder.
	if bytes.HasPrefix(text, []byte(`{"key"`)) && !bytes.HasSuffix(text, []byte(`"delete":true}`+"\n")) {
		return nil, s.addValue(text)
	}
	var line streamLine
	if err := client.Decode(text, &line); err != nil {
		return nil, err
	}
	switch key := line.Key + string(line.KeyBase64); {
	case line.Error != "":
		return nil, &client.Failure{Name: line.Error, Detail: line.Detail, Transient: line.Retryable}
	case line.Filtered:
		return nil, fmt.Errorf("the token can't read all keys of %s, and the others would look deleted, so the mirror "+
			"stops. Set RINGKV_FROM_TOKEN to a token that can read them all", Name(s.From))
	case line.Cursor != "" && line.Cluster == "":
		return nil, errNoClusterID
	case line.Cursor != "":
		return s.endPart(line)
	case line.Source != nil:
		s.part.source = *line.Source
	case line.Page:
		return nil, s.beginPage(string(line.After), line.Resent)
	case line.Delete:
		return nil, s.addChange(record.Record{Key: key, Deleted: true}, len(text))
	case key != "":
		return nil, s.addValue(text)
	}
	return nil, nil // later releases may add other kinds of lines
}

// nameInTarget returns the name of a key of the source in the target.
func (o *Options) nameInTarget(key string) (string, error) {
	name, isInFolder := strings.CutPrefix(key, o.From)
	if !isInFolder {
		return "", fmt.Errorf("%w: the stream of %s has the key %s", client.ErrUnreadable, Name(o.From), output.Printable(key))
	}
	return o.Folder + name, nil
}

// boundInTarget is nameInTarget for an end of a range.
func (o *Options) boundInTarget(key string) (string, error) {
	if key == "" {
		return "", nil
	}
	return o.nameInTarget(key)
}

// errOutOfOrder protects the copy, since a key that is missing from a page is deleted.
var errOutOfOrder = fmt.Errorf("%w: the keys of a page aren't in order", client.ErrUnreadable)

func (s *splitter) beginPage(after string, isResent bool) (err error) {
	if len(s.part.changes) > 0 {
		return errOutOfOrder
	}
	s.lastKey, err = s.boundInTarget(after)
	s.part.page, s.hasReset = &keyRange{after: s.lastKey}, s.hasReset || (after == "" && !isResent)
	s.part.isResent = isResent
	return err
}

func (s *splitter) endPart(line streamLine) (_ *part, err error) {
	p := s.part
	if p.page != nil {
		if p.page.upTo, err = s.boundInTarget(string(line.UpTo)); err != nil {
			return nil, err
		}
		if p.page.upTo != "" && p.page.upTo < s.lastKey {
			return nil, errOutOfOrder
		}
	}
	p.noSessionKeys = p.noSessionKeys || s.hasReset
	s.part = newPart()
	s.part.partEnd = p.partEnd
	p.cluster, p.cursor, p.time, p.endsBatch = line.Cluster, line.Cursor, line.Time, !line.Partial
	p.digest, p.bookmark = line.Digest, line.Bookmark
	return p, nil
}

func parseValue(line []byte) (record.Record, error) {
	plain, holder, err := keyfile.CutHolder(line)
	if err != nil {
		return record.Record{}, fmt.Errorf("%w: %w", client.ErrUnreadable, err)
	}
	rec, err := keyfile.ParseLine(plain)
	if err != nil {
		return record.Record{}, fmt.Errorf("%w: %w", client.ErrUnreadable, err)
	}
	rec.Lock = holder.Lock()
	return rec, nil
}

func (s *splitter) addValue(line []byte) error {
	rec, err := parseValue(line)
	if err != nil {
		return err
	}
	return s.addChange(rec, len(line))
}

// addChange adds a record of the source to the part, unless its key is excluded.
func (s *splitter) addChange(rec record.Record, lineBytes int) error {
	key, err := s.nameInTarget(rec.Key)
	if err != nil {
		return err
	}
	p, name := s.part, key[len(s.Folder):]
	if p.page != nil && key <= s.lastKey {
		return errOutOfOrder
	}
	s.lastKey = key
	if hasAnyPrefix(name, s.Exclude) {
		for _, prefix := range s.Exclude {
			if strings.HasPrefix(name, prefix) {
				p.usedExcludes[prefix] = true
			}
		}
		return nil
	}
	if err := keyname.Check(key); err != nil && !rec.Deleted && !rec.EndsWithSession() {
		return fmt.Errorf("%s can't be copied into %s: %w. Rename or delete it", output.Printable(rec.Key), Name(s.Folder), err)
	}
	rec.Key = key
	p.changes[key] = changeOf(rec)
	p.bytes += lineBytes
	return nil
}

func hasAnyPrefix(name string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}
