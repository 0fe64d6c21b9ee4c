package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

var aWrite = Request{Method: http.MethodPut, Path: "/kv/", Key: "a"}

// releasedGateway returns a client of a server whose status is a body or else a status code. It counts the requests for
// that, and the writes.
func releasedGateway(t *testing.T, status func() string) (_ *Client, checks, writes *atomic.Int64) {
	checks, writes = new(atomic.Int64), new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := "{}"
		switch {
		case r.URL.Path == statusPath:
			checks.Add(1)
			body = status()
		case r.Method == http.MethodPut:
			writes.Add(1)
		}
		w.Header().Set("Content-Type", "application/json")
		if code, err := strconv.Atoi(body); err == nil {
			w.WriteHeader(code)
		}
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	c, err := New(silent, server.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	c.RequireRelease("0.14.0-own", false)
	return c, checks, writes
}

func TestOnlyAnOldGatewayIsRejected(t *testing.T) {
	for name, tt := range map[string]struct {
		status   string
		rejected string // the version in the error
		checks   int64
	}{
		"no wire version":       {`{"version":"v1.2.3","write_quorum":2}`, "v1.2.3", 1},
		"an older wire version": {`{"version":"v1.2.3","wire":11,"write_quorum":2}`, "v1.2.3", 1},
		"0.13 with VERSION=":    {`{"version":"0.3.0","wire":12,"write_quorum":2}`, "", 1},
		"a later wire version":  {`{"version":"0.14.0-dev","wire":13,"write_quorum":2}`, "", 1},
		"a node":                {`{"version":"v0.1.0"}`, "", 1},
		"a hidden status":       {"403", "", 1},
		"a proxy's own status":  {`"up"`, "", 1},
		"a status that is down": {"502", "", maxReleaseChecks},
	} {
		t.Run(name, func(t *testing.T) {
			c, checks, writes := releasedGateway(t, func() string { return tt.status })
			if _, err := c.FetchJSON(t.Context(), Request{Path: "/kv/", Key: "a"}, new(struct{})); err != nil || checks.Load() > 0 {
				t.Fatalf("a read ends with %v after %d checks, want neither", err, checks.Load())
			}
			for range 5 {
				_, err := c.FetchJSON(t.Context(), aWrite, new(struct{}))
				if (err != nil) != (tt.rejected != "") {
					t.Fatalf("a write ends with %v", err)
				}
				for _, want := range []string{tt.rejected, "0.14.0-own", "to 0.13 first", "stop all programs"} {
					if err != nil && (!strings.Contains(err.Error(), want) || writes.Load() > 0) {
						t.Fatalf("after %d writes, the error is %q, want none and %q", writes.Load(), err, want)
					}
				}
			}
			if checks.Load() != tt.checks {
				t.Errorf("the check has taken %d requests, want %d", checks.Load(), tt.checks)
			}
		})
	}
}

func TestAGatewayThatWasDownIsCheckedLater(t *testing.T) {
	var isUp atomic.Bool
	c, _, writes := releasedGateway(t, func() string {
		if !isUp.Load() {
			panic(http.ErrAbortHandler)
		}
		return `{"version":"0.12.0-dev","write_quorum":2}`
	})
	for range 2 * maxReleaseChecks {
		if err := c.checkRelease(t.Context(), aWrite); err != nil {
			t.Fatal(err)
		}
	}
	isUp.Store(true)
	if _, err := c.FetchJSON(t.Context(), aWrite, new(struct{})); err == nil || writes.Load() > 0 {
		t.Errorf("the gateway has got %d writes (%v), want a rejection", writes.Load(), err)
	}
}
