package migration

import (
	"cmp"
	"maps"
	"net/http"

	"ringkv/gateway/httpapi"
)

// checkAfterWrite calls forward, which sends a write to Consul, and then calls check as serveChecked does, before the
// client gets the response. If check fails, the client is told that the outcome of the write is unknown.
func checkAfterWrite(w http.ResponseWriter, r *http.Request, forward httpapi.Handler, check func() error) error {
	return serveChecked(w, r, forward, func() error {
		if err := check(); err != nil {
			return unknownOutcome(httpapi.ProblemOf(err).Detail)
		}
		return nil
	})
}

// serveChecked runs a handler, and calls check when the handler begins a response with status 200 or 404. If check
// fails, the response is discarded, and serveChecked returns the error of check. A response with any other status
// reaches the client unchecked.
func serveChecked(w http.ResponseWriter, r *http.Request, serve httpapi.Handler, check func() error) error {
	checked := &checkedWriter{to: w, header: http.Header{}, check: check}
	err := serve(checked, r)
	return cmp.Or(checked.err, err)
}

// A checkedWriter is an http.ResponseWriter that calls check before it passes on a response with status 200 or 404, and
// discards the response if check fails.
type checkedWriter struct {
	to     http.ResponseWriter
	header http.Header
	check  func() error
	begun  bool
	err    error // the result of check
}

func (c *checkedWriter) Header() http.Header { return c.header }

func (c *checkedWriter) WriteHeader(status int) {
	if c.begun || status < http.StatusOK {
		return
	}
	c.begun = true
	if status == http.StatusOK || status == http.StatusNotFound {
		c.err = c.check()
	}
	if c.err == nil {
		maps.Copy(c.to.Header(), c.header)
		c.to.WriteHeader(status)
	}
}

func (c *checkedWriter) Write(b []byte) (int, error) {
	c.WriteHeader(http.StatusOK)
	if c.err != nil {
		return len(b), nil // discard b without an error, because an error makes the reverse proxy abort the connection
	}
	return c.to.Write(b)
}

// Written tells httpapi.Begun whether the response has begun.
func (c *checkedWriter) Written() bool { return c.begun }

// Flush does nothing. Without this method, http.ResponseController would flush the underlying writer, and so send the
// client a status even if the response is to be discarded.
func (c *checkedWriter) Flush() {}

// Unwrap lets http.ResponseController reach the connection, on which handlers set read deadlines.
func (c *checkedWriter) Unwrap() http.ResponseWriter { return c.to }
