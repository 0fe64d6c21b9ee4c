package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/node/controller"
)

// An operator notes what it is asked to do.
type operator struct {
	did *[]string
	err error
}

func (o *operator) Leave(context.Context) (*controller.Leaving, error) {
	*o.did = append(*o.did, "leave")
	return &controller.Leaving{State: "asked"}, o.err
}

func (o *operator) Plan(context.Context) (*controller.Plan, error) {
	*o.did = append(*o.did, "plan")
	return &controller.Plan{Room: true}, o.err
}

func (o *operator) Remove(_ context.Context, nodes []string, write bool) (*controller.Loss, error) {
	*o.did = append(*o.did, fmt.Sprintf("remove %v %v", nodes, write))
	return &controller.Loss{Detail: "no slot loses anything"}, o.err
}

// operated is a node that notes what it is asked to do.
func operated(access Access) (Node, *[]string) {
	did := new([]string)
	n := testNode()
	n.MayDestroy = access
	n.Is = func(id, disk string) bool { return id == "n1" && disk == "d1" }
	progress := placement.Progress{Unsettled: 7}
	n.Progress = func() (placement.Progress, bool) { return progress, true }
	n.Operator = &operator{did: did}
	n.StopNow = func() (Stopping, bool) {
		*did = append(*did, "stop now")
		return Stopping{}, true
	}
	return n, did
}

func TestOperating(t *testing.T) {
	for _, tt := range []struct {
		line string
		code int
		body string // a part of it
		did  string
	}{
		{"POST /leave", 202, `"state": "asked"`, "[leave]"},
		{"POST /leave?wait=false", 202, `"state": "asked"`, "[leave]"},
		{"POST /leave?wait=maybe", 400, "wait is true or false", "[]"},
		{"GET /leave", 200, `"room": true`, "[plan]"},
		{"GET /lost?node=x", 200, `"detail": "no slot loses anything"`, "[remove [x] false]"},
		{"POST /lost?node=x&node=y", 202, `"success": true`, "[remove [x y] true]"},
		{"POST /leave?node=other", 400, "has no parameter", "[]"},
		{"POST /leave?plan", 400, "send a GET", "[]"},
		{"POST /lost?node=x&dry_run=1", 400, "send a GET", "[]"},
		{"POST /lost?node=x&dry-run=false", 202, `"success": true`, "[remove [x] true]"},
		{"GET /leave?plan", 200, `"room": true`, "[plan]"},
		{"POST /destroy?dry-run", 400, "has no dry run", "[]"},
		{"POST /lost", 400, `/lost?node=node-x`, "[]"},
		{"POST /lost?node=x&node=", 400, `"bad_request"`, "[]"},
		{"POST /lost?" + strings.Repeat("node=x&", 65), 400, `"bad_request"`, "[]"},
		{"DELETE /lost?node=x", 405, `"method_not_allowed"`, "[]"},
		{"GET /move", 200, `"slots_unsettled": 7`, "[]"},
		{"GET /move?node=n1&disk=d1", 200, `"slots_unsettled": 7`, "[]"},
		{"GET /move?node=n1&disk=d2", 503, "another node", "[]"},
	} {
		n, did := operated(Any)
		method, path, _ := strings.Cut(tt.line, " ")
		w := do(New(n), method, path)
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.body) {
			t.Errorf("%.40s = %d %s, want %d with %s", tt.line, w.Code, w.Body, tt.code, tt.body)
		}
		if fmt.Sprint(*did) != tt.did {
			t.Errorf("%.40s did %v, want %s", tt.line, *did, tt.did)
		}
	}
}

// Operators work on the node's own machine, whatever -destroy says. Web pages are refused.
func TestWhoMayOperate(t *testing.T) {
	const here = "127.0.0.1:1234"
	for _, tt := range []struct {
		access       Access
		remote, host string
		origin       string
		code         int // 0 for done
	}{
		{Loopback, here, "localhost:5000", "", 0},
		{Off, here, "localhost:5000", "", 0},
		{Any, here, "node0:5000", "", 0},
		{Any, "10.0.0.7:1234", "localhost:5000", "", http.StatusForbidden},
		{Loopback, here, "evil.example:5000", "", http.StatusForbidden},
		{Loopback, here, "localhost:5000", "http://evil.example", http.StatusForbidden},
	} {
		for _, line := range []string{"POST /leave", "GET /lost?node=x", "POST /lost?node=x", "POST /stop-now"} {
			method, path, _ := strings.Cut(line, " ")
			if method == "GET" && tt.origin != "" {
				continue // it changes nothing, and the page can't read the answer
			}
			n, did := operated(tt.access)
			r := httptest.NewRequest(method, path, nil)
			r.RemoteAddr, r.Host = tt.remote, tt.host
			if tt.remote != here {
				r.Header.Set("X-Forwarded-For", here)
			}
			if tt.origin != "" {
				r.Header.Set("Origin", tt.origin)
			}
			w := httptest.NewRecorder()
			New(n).ServeHTTP(w, r)
			refused := w.Code == tt.code && len(*did) == 0
			if (tt.code == 0 && len(*did) != 1) || (tt.code != 0 && !refused) {
				t.Errorf("%s from %s to %s with %q = %d and did %v, want %d",
					line, tt.remote, tt.host, tt.access, w.Code, *did, tt.code)
			}
		}
	}
}

// A refusal says whether to ask again, to do something first, or to check what has happened.
func TestRefusalsAreProblems(t *testing.T) {
	fewer := &controller.Refusal{Reason: "start another node first"}
	later := &controller.Refusal{Reason: "others catch up", Later: true}
	for _, tt := range []struct {
		err  error
		want string
	}{
		{fewer, `409 "error":"conflict"`},
		{fewer, `409 start another node first`},
		{fmt.Errorf("leave: %w", later), `503 "outcome":"none","retryable":true`},
		{errors.New("Consul doesn't answer"), `503 "outcome":"unknown","retryable":true`},
		{nil, `409 a fixed list`},
	} {
		n, did := operated(Any)
		if n.Operator = nil; tt.err != nil {
			n.Operator = &operator{did: did, err: tt.err}
		}
		h := New(n)
		for _, path := range []string{"/leave", "/lost?node=x"} {
			code, part, _ := strings.Cut(tt.want, " ")
			w := do(h, "POST", path)
			if fmt.Sprint(w.Code) != code || !strings.Contains(w.Body.String(), part) {
				t.Errorf("POST %s with %v = %d %s, want %s", path, tt.err, w.Code, w.Body, tt.want)
			}
		}
	}
}

func TestMoveWithoutAPlacement(t *testing.T) {
	n, _ := operated(Any)
	n.Progress = func() (placement.Progress, bool) { return placement.Progress{}, false }
	w := do(New(n), "GET", "/move")
	if w.Code != 503 || !strings.Contains(w.Body.String(), `"not_ready"`) {
		t.Errorf("GET /move = %d %s, want 503", w.Code, w.Body)
	}
}
