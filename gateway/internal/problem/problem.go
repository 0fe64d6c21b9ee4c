// Package problem builds the errors that the packages of a migration return to clients. It has no state.
package problem

import (
	"fmt"
	"strings"

	"ringkv/gateway/httpapi"
)

// NotReady returns an error that tells the client to try again later.
func NotReady(format string, args ...any) error {
	return httpapi.NotReady.WithDetail(fmt.Sprintf(format, args...))
}

// WithoutEffect wraps the error of an internal read or write that the client didn't ask for. The result never says that
// the outcome is unknown, because the client's own write hasn't been tried.
func WithoutEffect(preface string, err error) error {
	p := *httpapi.ProblemOf(err)
	p.Detail, p.Unknown = preface+p.Detail, false
	if p.Outcome == httpapi.OutcomeUnknown {
		p.Outcome = httpapi.NotReady
	}
	return &p
}

// The detail of an error is cut at 400 bytes. A quoted name may take this many of them, so that the advice at the end
// always fits.
const (
	ShortName = 56
	LongName  = 160
)

// Quote quotes a name that a client chose, and cuts it so that it takes at most maxBytes in JSON.
func Quote(name string, maxBytes int) string {
	for n, mark := maxBytes, ""; ; n, mark = n-1, "…" {
		q := fmt.Sprintf("%.*q", n, name) + mark
		if len(q)+strings.Count(q, `"`)+strings.Count(q, `\`) <= maxBytes {
			return q
		}
	}
}
