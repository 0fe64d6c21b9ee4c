// Package accesslog logs requests. The log of -access-log says who read or changed a key, and who was denied. The log of
// failed and slow requests has the same fields, and is always on.
//
// A line has neither the path nor the query as they were sent, since both may have tokens and the IDs of sessions. Only
// server errors are logged with their text, since other errors may quote a value. The package authorizes nothing, and
// doesn't buffer: see package logbuffer.
//
// Start reading at Log.fields, and at SlowLog in slow.go. routes.go finds the key or prefix in the URL of each route, and
// bodykeys.go collects the keys that handlers find in a body.
package accesslog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/top"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/base/reqtrace"
)

// maxText bounds the bytes of a client's text that is no key, such as its User-Agent.
const maxText = 128

// A Log is the access log of a node or gateway.
type Log struct {
	// Handler gets the lines, whatever its level is.
	Handler slog.Handler
	// Accessor is consulacl.Control.Accessor.
	Accessor func(ctx context.Context, token string) string
	// IsPeer reports whether a request comes from a node or gateway.
	IsPeer func(*http.Request) bool
}

// logKey is the context key of the Log, which a request has only with -access-log.
type logKey struct{}

// MachineKey is the context key of a fmt.Stringer that names the machine of a request below /as/.
type MachineKey struct{}

// Wrap returns a handler that logs the requests of h, which is router or passes requests on to it. Call it after
// router.Observe is set.
func (l *Log) Wrap(h http.Handler, router *httpapi.Router) http.Handler {
	alsoObserve(router, func(x httpapi.Exchange) {
		if x.Request.Context().Value(logKey{}) != nil && !l.leavesOut(x) {
			l.write(x.Request.Context(), slog.LevelInfo, "request", l.fields(x))
		}
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), logKey{}, l)))
	})
}

// alsoObserve makes router call observe after its present observer.
func alsoObserve(router *httpapi.Router, observe func(httpapi.Exchange)) {
	before := router.Observe
	router.Observe = func(x httpapi.Exchange) {
		if before != nil {
			before(x)
		}
		observe(x)
	}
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
	if l, ok := r.Context().Value(logKey{}).(*Log); ok {
		l.write(r.Context(), slog.LevelInfo, "stream started", l.fields(httpapi.Exchange{Request: r, Route: route}))
	}
}

func (l *Log) write(ctx context.Context, level slog.Level, message string, fields []slog.Attr) {
	line := slog.NewRecord(time.Now(), level, message, 0)
	line.AddAttrs(fields...)
	_ = l.Handler.Handle(ctx, line) // as in slog.Logger, there is nowhere to report a failure
}

// consulEndpoint finds the part of a path to Consul's API that never has an ID, such as /v1/session.
var consulEndpoint = regexp.MustCompile(`^/v1/[a-z]{1,20}\b`)

// fields describes a request at its end, or at its start if x has no outcome.
func (l *Log) fields(x httpapi.Exchange) []slog.Attr {
	r, route := x.Request, x.Route
	if route == "consul" {
		route = cmp.Or(consulEndpoint.FindString(r.URL.Path), route)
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
	attrs = append(attrs, slog.String("client", httpapi.ClientAddress(r)), slog.String("user_agent", text(r.UserAgent())),
		slog.String("accessor", l.accessorOf(r)))
	if s.action != "" {
		attrs = append(attrs, slog.String("action", string(s.action)))
	}
	if x.Response != nil {
		attrs = appendVersions(attrs, x, x.Response.Header())
	}
	if machine, ok := r.Context().Value(MachineKey{}).(fmt.Stringer); ok {
		attrs = append(attrs, slog.String("machine", text(machine.String())))
	}
	return appendNames(r.Context(), attrs, s)
}

func (l *Log) accessorOf(r *http.Request) string {
	token := httpapi.TokenOf(r)
	if strings.TrimSpace(token) == "" {
		return "anonymous"
	}
	return cmp.Or(l.Accessor(r.Context(), token), "unknown")
}

func appendNames(ctx context.Context, attrs []slog.Attr, s subject) []slog.Attr {
	reqtrace.WithNames(ctx, func(n *reqtrace.Names) {
		// A search for a name can't match a field in which some of its characters are replaced.
		if reqtrace.Searchable(s.name) != s.name && (s.action == read || s.action == write) {
			n.Of(s.action == write).Add(s.name, true)
		}
		attrs = n.AppendTo(attrs)
	})
	return attrs
}

// text returns a client's text in a form that can't forge a line, or control a terminal.
func text(s string) string { return top.Printable(s[:min(len(s), maxText)]) }
