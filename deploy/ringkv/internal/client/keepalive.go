package client

import (
	"bytes"
	"maps"
	"net/http"

	library "ringkv/gateway/client"
)

// keepAliveHeader asks /export and /du for empty lines while they have nothing to send. A response with this header may
// end with a line that has the error which would otherwise have been its status.
const keepAliveHeader = "Ringkv-Keep-Alive"

// withHeader returns a copy of a request with one more header.
func withHeader(r Request, name, value string) Request {
	header := http.Header{name: {value}}
	maps.Copy(header, r.Header)
	r.Header = header
	return r
}

// isErrorLine reports whether a line of a response is the error that ends it.
func isErrorLine(resp *http.Response, line []byte) bool {
	return bytes.HasPrefix(line, []byte(`{"success":false`)) && resp.Header.Get(keepAliveHeader) != ""
}

// An errorLine ends a stream, and has the status that the response would have had.
type errorLine struct {
	library.Problem
	Status int
}

// decodeErrorLine returns the error of a line for which isErrorLine is true.
func decodeErrorLine(text []byte) error {
	var line errorLine
	if err := Decode(text, &line); err != nil {
		return err
	}
	return &Failure{Problem: line.Problem, Status: line.Status, NoEffect: true}
}
