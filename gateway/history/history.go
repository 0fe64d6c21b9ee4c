// Package history serves what keys were:
//
//	GET  /at/TIME/kv/KEY     as /kv/KEY, at that time; also /at/TIME/v1/kv/…
//	GET  /log/KEY            the changes of a key, or of all keys in a folder
//	POST /undo/KEY?to=TIME   makes the key what it was
//
// Nodes keep old values for some days. Start reading at Source. Each route has a file of its own.
package history

import (
	"context"
	"errors"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/limits"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

// A Source knows what keys were, from several nodes.
type Source interface {
	// Changes returns lines in order, and where they end, nil if these are all. Every write that was
	// answered is there, or Changes returns an error: TooOld, or one of package coordinator. With a
	// Filter, keys that it doesn't select may come, too.
	Changes(ctx context.Context, q past.Query) ([]past.Line, *past.Place, error)
}

// TooOld says that not everything of that time is known any more.
type TooOld struct {
	Since time.Time // from when on it is; zero if nobody can say
}

// Error implements error.
func (e *TooOld) Error() string {
	if e.Since.IsZero() {
		return "the past of these keys isn't known yet, or the nodes keep none (-history 0)"
	}
	return "the past of these keys is known since " + e.Since.UTC().Format(time.RFC3339Nano)
}

// A Store changes keys as they are now. *coordinator.Coordinator is one, and has the comments.
type Store interface {
	PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
		record.Version, error)
	DeleteIf(ctx context.Context, key string, holds coordinator.Condition) (
		v record.Version, deleted bool, err error)
}

// Options are what the routes rest on.
type Options struct {
	Source     Source
	Store      Store
	Datacenter func() string         // see consulkv.Options
	InConsul   func(key string) bool // which keys are kept in Consul, and have no past; nil for none
}

type server struct {
	Options
	router *httpapi.Router
	keys   chan struct{} // holds one element for each question about one key that is under way
	pages  chan struct{} // the same for questions about many
	queue  *limits.Limit // of queueTimeout
}

// So many questions there are at a time. The nodes' answers to one may take 60 MB. To read a page of
// them keeps a CPU busy for some milliseconds, for which requests of the present wait.
const (
	keysAtOnce  = 4
	pagesAtOnce = 1
)

// queueTimeout is how long a request waits for its first turn before it is refused as overloaded.
// Later pages wait as long as it takes, so that work already done isn't thrown away.
const queueTimeout = 10 * time.Second

// Mount adds the routes to r. The routes of /kv/ must be there already: all share their limits.
func Mount(r *httpapi.Router, o Options) {
	if o.InConsul == nil {
		o.InConsul = func(string) bool { return false }
	}
	s := &server{o, r, make(chan struct{}, keysAtOnce), make(chan struct{}, pagesAtOnce),
		r.Limits.Declare("history_queries", keysAtOnce+pagesAtOnce, "history queries at a time",
			"spread /at/ and /log/ over more gateways")}
	s.mountAt()
	s.mountLog()
	s.mountUndo()
}

// turn waits until the Source may be asked q, first come first served. The caller calls release.
func (s *server) turn(ctx context.Context, q *past.Query) (release func(), err error) {
	turns := s.keys
	if q.Key == "" {
		turns = s.pages
	}
	var timeout <-chan time.Time
	if q.After == (past.Place{}) {
		timeout = time.After(queueTimeout)
	}
	select {
	case turns <- struct{}{}:
		return func() { <-turns }, nil
	case <-timeout:
		s.queue.Reached()
	case <-ctx.Done():
	}
	return nil, fail(httpapi.Overloaded,
		"too many history queries are waiting on this gateway: try again in a moment")
}

// ask asks the Source once it is the question's turn.
func (s *server) ask(ctx context.Context, q past.Query) ([]past.Line, *past.Place, error) {
	release, err := s.turn(ctx, &q)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	return s.Source.Changes(ctx, q)
}

// sizeOf returns about how many bytes of memory lines take.
func sizeOf(lines []past.Line) (bytes int) {
	const lineBytes = 160 // of a past.Line itself
	for i := range lines {
		bytes += lineBytes + len(lines[i].Key) + len(lines[i].Value)
	}
	return bytes
}

// was returns what a key held at a moment.
func (s *server) was(ctx context.Context, key string, at record.Version) (
	rec record.Record, err error,
) {
	err = s.each(ctx, past.Query{Key: key, From: at, To: at, Values: true, Most: 1},
		func(lines []past.Line) error {
			for _, l := range lines {
				if l.Damaged {
					return fail(httpapi.Internal, "the value of that time is damaged on the nodes that have it")
				}
				rec = recordOf(l)
			}
			return nil
		})
	return rec, err
}

// each calls do with all lines, page by page.
func (s *server) each(ctx context.Context, q past.Query, do func([]past.Line) error) error {
	for {
		lines, next, err := s.ask(ctx, q)
		if err != nil {
			return explain(err)
		}
		if err := do(lines); err != nil || next == nil {
			return err
		}
		q.After = *next
	}
}

func recordOf(l past.Line) record.Record {
	return record.Record{Key: l.Key, Version: l.Version, Origin: l.Origin, Deleted: l.Deleted,
		Expires: l.Expires, Type: string(l.Type), Flags: l.Flags, Value: l.Value}
}

// explain returns an error of a Source as clients see it. Nothing was written.
func explain(err error) error {
	if old, ok := errors.AsType[*TooOld](err); ok {
		p := httpapi.Problem{Outcome: httpapi.Gone, Detail: old.Error()}
		if !old.Since.IsZero() {
			p.Members = httpapi.JSONMember("since", old.Since.UTC().Format(time.RFC3339Nano))
		}
		return &p
	}
	p := *httpapi.ProblemOf(err)
	p.Unknown = false
	return &p
}

func fail(o *httpapi.Outcome, detail string) error {
	return &httpapi.Problem{Outcome: o, Detail: detail}
}

// checkPlace refuses keys that are kept in Consul.
func (s *server) checkPlace(key string) error {
	if s.InConsul(key) {
		return fail(httpapi.NotSupported, "this is kept in Consul (-consul-keys), which has no past")
	}
	return nil
}
