package migration

import (
	"cmp"
	"maps"
	"net/http"

	"ringkv/gateway/httpapi"
)

// checkAfter has forward pass a write on to Consul. Its outcome is unknown unless check passes after Consul's response.
func checkAfter(w http.ResponseWriter, r *http.Request, forward httpapi.Handler, check func() error) error {
	return serveChecked(w, r, forward, func() error {
		if err := check(); err != nil {
			return unknownOutcome(httpapi.ProblemOf(err).Detail)
		}
		return nil
	})
}

// serveChecked returns the error of check in place of the handler's response.
func serveChecked(w http.ResponseWriter, r *http.Request, serve httpapi.Handler, check func() error) error {
	checked := &checkedWriter{to: w, header: http.Header{}, check: check}
	err := serve(checked, r)
	return cmp.Or(checked.err, err)
}

// A checkedWriter discards a response about keys unless check passes at its start.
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
	if c.begun = true; status == http.StatusOK || status == http.StatusNotFound {
		c.err = c.check()
	}
	if c.err == nil {
		maps.Copy(c.to.Header(), c.header)
		c.to.WriteHeader(status)
	}
}

func (c *checkedWriter) Write(b []byte) (int, error) {
	if c.WriteHeader(http.StatusOK); c.err != nil {
		return len(b), nil // an error would make the proxy abort the connection
	}
	return c.to.Write(b)
}

// Written is for httpapi.Begun.
func (c *checkedWriter) Written() bool { return c.begun }

// Flush keeps http.ResponseController from beginning a response that is discarded.
func (c *checkedWriter) Flush() {}

// Unwrap is for http.ResponseController, by which handlers set read deadlines.
func (c *checkedWriter) Unwrap() http.ResponseWriter { return c.to }
