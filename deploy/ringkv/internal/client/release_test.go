package client

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

var aWrite = Request{Method: http.MethodPut, Path: "/kv/", Key: "a"}

// releasedGateway returns a client of a server with a status and an OpenAPI document, each of which is a body or else a
// status code. It counts the requests for those, and the writes.
func releasedGateway(t *testing.T, status func() string, api string) (_ *Client, checks, writes *atomic.Int64) {
	checks, writes = new(atomic.Int64), new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := "{}"
		switch {
		case r.URL.Path == statusPath:
			checks.Add(1)
			body = status()
		case r.URL.Path == "/openapi.json":
			checks.Add(1)
			body = api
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
	c, err := New(server.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	c.RequireRelease("0.13.0-own", false)
	return c, checks, writes
}

func gatewayOf(version string) string {
	return fmt.Sprintf(`{"version":%q,"write_quorum":2,"certificates":null}`, version)
}

func TestOnlyAnOldGatewayIsRejected(t *testing.T) {
	const of011, of012 = `{"components":{"schemas":{"WatchEnd":{}}}}`, `{"components":{"schemas":{"WatchPartEnd":{}}}}`
	for name, tt := range map[string]struct {
		status, api string
		rejected    string // the version in the error
		checks      int64
	}{
		"0.11":                  {gatewayOf("0.11.0-dev+a0ec7cd"), of011, "0.11.0-dev+a0ec7cd", 1},
		"0.9":                   {gatewayOf("0.9.0-dev"), of011, "0.9.0-dev", 1},
		"0.11 with a tag":       {gatewayOf("v1.2.3"), of011, "v1.2.3", 2},
		"0.2":                   {`{"version":"f621583","write_quorum":2}`, "404", "f621583", 1},
		"0.12":                  {gatewayOf("0.12.0-dev+d3cb8ad"), of012, "", 1},
		"0.12 with VERSION=":    {gatewayOf("0.3.0"), of012, "", 2},
		"a wire version":        {`{"version":"0.3.0-dev","wire":11,"write_quorum":2}`, "", "", 1},
		"a node":                {`{"version":"v0.1.0"}`, "404", "", 1},
		"a hidden status":       {"403", "403", "", 1},
		"a hidden document":     {gatewayOf("acme-7"), "404", "", 2},
		"a proxy's own status":  {`"up"`, "404", "", 1},
		"a status that is down": {"502", "502", "", maxReleaseChecks},
	} {
		t.Run(name, func(t *testing.T) {
			c, checks, writes := releasedGateway(t, func() string { return tt.status }, tt.api)
			if _, err := c.FetchJSON(t.Context(), Request{Path: "/kv/", Key: "a"}, new(Answer)); err != nil || checks.Load() > 0 {
				t.Fatalf("a read ends with %v after %d checks, want neither", err, checks.Load())
			}
			for range 5 {
				_, err := c.FetchJSON(t.Context(), aWrite, new(Answer))
				if (err != nil) != (tt.rejected != "") {
					t.Fatalf("a write ends with %v", err)
				}
				for _, want := range []string{tt.rejected, "0.13.0-own", "to 0.12 first", "stop all programs"} {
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
		return gatewayOf("0.11.0-dev")
	}, "")
	for range 2 * maxReleaseChecks {
		if err := c.checkRelease(t.Context(), aWrite); err != nil {
			t.Fatal(err)
		}
	}
	isUp.Store(true)
	if _, err := c.FetchJSON(t.Context(), aWrite, new(Answer)); err == nil || writes.Load() > 0 {
		t.Errorf("the gateway has got %d writes (%v), want a rejection", writes.Load(), err)
	}
}
