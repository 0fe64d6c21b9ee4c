package httpapi

import (
	"fmt"
	"strings"
)

// NotReadyf returns an error that tells the client to try again later.
func NotReadyf(format string, args ...any) error {
	return NotReady.WithDetail(fmt.Sprintf(format, args...))
}

// WithoutEffect wraps the error of an internal read or write that the client didn't ask for. The result never says that
// the outcome is unknown, because the client's own write hasn't been tried.
func WithoutEffect(preface string, err error) error {
	p := *ProblemOf(err)
	p.Detail, p.Unknown = preface+p.Detail, false
	if p.Outcome == OutcomeUnknown {
		p.Outcome = NotReady
	}
	return &p
}

// The detail of an error is cut at 400 bytes. A quoted name may take this many of them, so that the advice at the end
// always fits.
const (
	ShortName = 56
	LongName  = 160
)

// QuoteName quotes a name that a client chose, and cuts it so that it takes at most maxBytes in JSON.
func QuoteName(name string, maxBytes int) string {
	for n, mark := maxBytes, ""; ; n, mark = n-1, "…" {
		q := fmt.Sprintf("%.*q", n, name) + mark
		if len(q)+strings.Count(q, `"`)+strings.Count(q, `\`) <= maxBytes {
			return q
		}
	}
}
