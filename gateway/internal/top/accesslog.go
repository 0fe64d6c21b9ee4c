package top

import (
	"log/slog"
	"regexp"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/keyname"
)

// consulEndpoint finds the part of a path to Consul's API that never has an ID, such as /v1/session.
var consulEndpoint = regexp.MustCompile(`^/v1/[a-z]{1,20}\b`)

// Log writes a line of the access log, whatever the level of log. It has neither the path nor the query as they were
// sent, since both may have tokens and the IDs of sessions: only the route, and the key or prefix.
func Log(log *slog.Logger, e httpapi.Exchange) {
	r, route := e.Request, e.Route
	if endpoint := consulEndpoint.FindString(r.URL.Path); route == "consul" && endpoint != "" {
		route = endpoint
	}
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "request", 0)
	line.AddAttrs(slog.String("method", clip(r.Method)), slog.String("route", route))
	if subjectOf := subjectFinder(e.Route); subjectOf != nil {
		about := subjectOf(e)
		name := printable(about.name[:min(len(about.name), keyname.MaxLen)])
		switch about.kind {
		case oneKey:
			line.AddAttrs(slog.String("key", name))
		case prefix:
			line.AddAttrs(slog.String("prefix", name))
		case unnamed:
		}
	}
	line.AddAttrs(slog.Int("status", e.Status), slog.String("outcome", e.Outcome.Error()),
		slog.Int64("received", max(r.ContentLength, 0)), slog.Int("sent", e.Sent),
		slog.Duration("took", e.Took.Round(time.Microsecond)),
		slog.String("client", httpapi.ClientAddress(r)), slog.String("user_agent", printable(clip(r.UserAgent()))))
	_ = log.Handler().Handle(r.Context(), line) // as in slog.Logger, there is nowhere to report a failure
}
