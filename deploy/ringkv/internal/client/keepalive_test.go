package client

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

// A lateRejection sends an empty line and then its error, as a gateway does after a long authorization.
type lateRejection struct{}

func (lateRejection) RoundTrip(r *http.Request) (*http.Response, error) {
	body := "\n" + `{"success":false,"error":"forbidden","status":403,"detail":"no"}` + "\n"
	return &http.Response{StatusCode: http.StatusOK, Request: r, Body: io.NopCloser(strings.NewReader(body)),
		Header: http.Header{keepAliveHeader: r.Header[keepAliveHeader]}}, nil
}

func TestAnErrorAfterKeepAlivesIsAFailure(t *testing.T) {
	c, err := New(silent, "gw", "")
	if err != nil {
		t.Fatal(err)
	}
	c.HTTP.Transport = lateRejection{}
	err = c.FetchLines(t.Context(), Request{Path: "/export"}, func(line []byte) error {
		t.Errorf("%q is taken for a key", line)
		return nil
	})
	f, ok := errors.AsType[*Failure](err)
	if !ok || f.Status != http.StatusForbidden || f.Name != "forbidden" || f.Transient {
		t.Errorf("got %#v, want a final 403", err)
	}
}
