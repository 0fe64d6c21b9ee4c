// Package accesslog writes the log of -access-log, which says who read or changed a key, and who was denied.
//
// A line has neither the path nor the query as they were sent, since both may have tokens and the IDs of sessions, and
// no error text, which may quote a value. The package authorizes nothing, and doesn't buffer: see package logbuffer.
//
// Start reading at Log.write. routes.go finds the key or prefix in the URL of each route, and bodykeys.go collects the
// keys that handlers find in a body.
package accesslog

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/top"
	"ringkv/gateway/keyname"
)

// maxText bounds the bytes of a client's text that is no key, such as its User-Agent.
const maxText = 128

// A Log is the access log of a node or gateway.
type Log struct {
	// Handler gets the lines, whatever its level is.
	Handler slog.Handler
	// Accessor is access.Control.Accessor.
	Accessor func(ctx context.Context, token string) string
	// IsPeer reports whether a request comes from a node or gateway.
	IsPeer func(*http.Request) bool
}

// An entry is what the handlers of one request have noted for its line.
type entry struct {
	log      *Log
	response http.Header

	mu                    sync.Mutex // guards what follows
	reads, writes, denied nameSet
	machine               string
}

type entryKey struct{}

// entryOf returns the entry of a request, or nil without -access-log.
func entryOf(ctx context.Context) *entry {
	e, _ := ctx.Value(entryKey{}).(*entry)
	return e
}

// Wrap returns a handler that logs the requests of h, which is router or passes requests on to it. Call it after
// router.Observe is set.
func (l *Log) Wrap(h http.Handler, router *httpapi.Router) http.Handler {
	observe := router.Observe
	router.Observe = func(x httpapi.Exchange) {
		if observe != nil {
			observe(x)
		}
		if e := entryOf(x.Request.Context()); e != nil && !l.leavesOut(x) {
			l.write(e, x)
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), entryKey{}, &entry{log: l, response: w.Header()})))
	})
}

// leavesOut reports whether a request is a passing health check, or routine traffic between nodes and gateways.
func (l *Log) leavesOut(x httpapi.Exchange) bool {
	if slices.Contains(healthRoutes, x.Route) && x.Status < http.StatusMultipleChoices {
		return true
	}
	return x.Status != http.StatusForbidden && slices.Contains(peerRoutes, x.Route) && l.IsPeer(x.Request)
}

// StreamStarts logs the start of an authorized request that may last for weeks. route is its label in the metrics.
func StreamStarts(r *http.Request, route string) {
	if e := entryOf(r.Context()); e != nil {
		e.log.write(e, httpapi.Exchange{Request: r, Route: route})
	}
}

// NoteMachine records that a request reads keys as a rollout shows them to one machine.
func NoteMachine(ctx context.Context, name string) {
	note(ctx, func(e *entry) { e.machine = name })
}

// consulEndpoint finds the part of a path to Consul's API that never has an ID, such as /v1/session.
var consulEndpoint = regexp.MustCompile(`^/v1/[a-z]{1,20}\b`)

// write logs the end of a request, or its start if x has no outcome.
func (l *Log) write(e *entry, x httpapi.Exchange) {
	r, route, message := x.Request, x.Route, "request"
	if route == "consul" {
		route = cmp.Or(consulEndpoint.FindString(r.URL.Path), route)
	}
	if x.Outcome == nil {
		message = "stream started"
	}
	attrs := append(make([]slog.Attr, 0, 16), slog.String("method", text(r.Method)), slog.String("route", route))
	s := subjectOf(x)
	if s.field != "" {
		attrs = append(attrs, slog.String(s.field, top.Printable(s.name[:min(len(s.name), keyname.MaxLen)])))
	}
	if x.Outcome != nil {
		attrs = append(attrs, slog.Int("status", x.Status), slog.String("outcome", x.Outcome.Error()),
			slog.Int64("received", max(r.ContentLength, 0)), slog.Int("sent", x.Sent),
			slog.Duration("took", x.Took.Round(time.Microsecond)))
	}
	line := slog.NewRecord(time.Now(), slog.LevelInfo, message, 0)
	attrs = append(attrs, slog.String("client", httpapi.ClientAddress(r)), slog.String("user_agent", text(r.UserAgent())),
		slog.String("accessor", l.accessorOf(r)))
	if s.action != "" {
		attrs = append(attrs, slog.String("action", string(s.action)))
	}
	attrs = appendVersions(attrs, x, e.response)
	line.AddAttrs(e.appendNotes(attrs, s)...)
	_ = l.Handler.Handle(r.Context(), line) // as in slog.Logger, there is nowhere to report a failure
}

func (l *Log) accessorOf(r *http.Request) string {
	token := httpapi.TokenOf(r)
	if strings.TrimSpace(token) == "" {
		return "anonymous"
	}
	return cmp.Or(l.Accessor(r.Context(), token), "unknown")
}

func (e *entry) appendNotes(attrs []slog.Attr, s subject) []slog.Attr {
	e.mu.Lock()
	defer e.mu.Unlock()
	// A search for a name can't match a field in which some of its characters are replaced.
	if searchable(s.name) != s.name {
		switch s.action {
		case read:
			e.reads.add(s.name, true)
		case write:
			e.writes.add(s.name, true)
		case inspect, dryRun:
		}
	}
	if e.machine != "" {
		attrs = append(attrs, slog.String("machine", text(e.machine)))
	}
	attrs = e.reads.appendTo(attrs, "read_keys", "read_prefixes")
	attrs = e.writes.appendTo(attrs, "write_keys", "write_prefixes")
	attrs = e.denied.appendTo(attrs, "denied_keys", "denied_prefixes")
	if e.reads.truncated || e.writes.truncated || e.denied.truncated {
		attrs = append(attrs, slog.Bool("truncated", true))
	}
	return attrs
}

// text returns a client's text in a form that can't forge a line, or control a terminal.
func text(s string) string { return top.Printable(s[:min(len(s), maxText)]) }
