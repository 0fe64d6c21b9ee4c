package nodeclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/wire"
)

// TestOnlyANodesOwnWordCountsForNoPlacement: if all nodes say that they remember none, the cluster
// begins empty. So an answer from anything else at a node's address must be an error.
func TestOnlyANodesOwnWordCountsForNoPlacement(t *testing.T) {
	doc, err := placement.First([]placement.Node{{ID: "a", Weight: 1, Disk: "1"}}, 1, "test")
	if err != nil {
		t.Fatal(err)
	}
	text, err := doc.Encode()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name   string
		status int
		body   string
		want   string // none, one or an error
	}{
		{"it remembers one", 200, string(text), "one"},
		{"it remembers none", 404, `{"success":false,"error":"not_found","status":404}`, "none"},
		{"another node", 503, `{"success":false,"error":"not_ready","status":503}`, "error"},
		{"another program", 404, "404 page not found\n", "error"},
		{"another program that speaks JSON", 404, `{"error":"no such route"}`, "error"},
		{"an empty answer", 404, "", "error"},
		{"no document", 200, `{}`, "error"},
		{"an endless answer", 200, strings.Repeat(" ", placement.MaxBytes+1), "error"},
		{"a redirect", 302, "", "error"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if got, want := r.URL.String(), "/placement?disk=1&node=a"; got != want {
				t.Errorf("%s: it asks for %s, want %s", c.name, got, want)
			}
			if c.status == http.StatusFound {
				w.Header().Set("Location", "/placement?disk=1&node=a")
			}
			w.WriteHeader(c.status)
			_, _ = w.Write([]byte(c.body)) // who asks may have hung up
		}))
		got := "none"
		switch d, err := New(wire.Dial).Remembered(t.Context(), nodeAt(server)); {
		case err != nil:
			got = "error"
		case d != nil:
			got = "one"
		}
		if got != c.want {
			t.Errorf("%s: it counts for %q, want %q", c.name, got, c.want)
		}
		server.Close()
	}
}

func nodeAt(s *httptest.Server) placement.Member {
	return placement.Member{
		ID: "a", Disk: "1", Addr: s.Listener.Addr().String(),
	}
}

func TestProgress(t *testing.T) {
	var answer http.HandlerFunc
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer(w, r)
	}))
	defer srv.Close()
	body := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
	}
	for name, tt := range map[string]struct {
		answer http.HandlerFunc
		want   placement.Progress
		err    bool
	}{
		"well": {func(w http.ResponseWriter, r *http.Request) {
			if got := r.URL.String(); got != "/move?disk=1&node=a" {
				t.Errorf("asked for %s", got)
			}
			fmt.Fprint(w, `{"generation":4,"slots_owned":9,"slots_unsettled":3,`,
				`"oldest_unsettled":2,"bytes_fetched":7}`)
		}, placement.Progress{Generation: 4, Owned: 9, Unsettled: 3, Oldest: 2, Fetched: 7}, false},
		"another node": {func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(503)
		}, placement.Progress{}, true},
		"a redirect": {
			http.RedirectHandler("/elsewhere", http.StatusFound).ServeHTTP, placement.Progress{}, true,
		},
		"junk":    {body("<html>"), placement.Progress{}, true},
		"a flood": {body(strings.Repeat(" ", maxMove) + "{}"), placement.Progress{}, true},
		"a flood of headers": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X", strings.Repeat("x", 64<<10))
			fmt.Fprint(w, `{"generation":4}`)
		}, placement.Progress{}, true},
		"no answer": {func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
		}, placement.Progress{}, true},
	} {
		answer = tt.answer
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		if name == "no answer" {
			cancel()
		}
		got, err := New(wire.Dial).Progress(ctx, nodeAt(srv))
		cancel()
		if !reflect.DeepEqual(got, tt.want) || (err != nil) != tt.err {
			t.Errorf("%s: Progress = %+v, %v, want %+v, error %v", name, got, err, tt.want, tt.err)
		}
		if name == "no answer" && !errors.Is(err, context.Canceled) {
			t.Errorf("Progress = %v, want the context's error", err)
		}
	}
}

// No failure may pass for a node that knows of no changes.
func TestPast(t *testing.T) {
	q := asof.Query{Key: "a b", Most: 7}
	value := bytes.Repeat([]byte{0xff}, 8<<20) // the largest by default
	binary, err := asof.EncodeAnswer(&asof.Answer{Same: true, Lines: []asof.Line{{Key: "a b", Value: value}}})
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		status int
		body   string
		want   string // empty for the large value
	}{
		"a large value": {200, string(binary), ""},
		"cut short":     {200, string(binary[:100]), "cut short"},
		"not a node":    {404, `{"success":false,"error":"not_found"}`, "404"},
		"a busy one":    {503, `{"success":false,"error":"overloaded"}`, "/past/: overloaded"},
		"not ready":     {503, `{"success":false,"error":"not_ready"}`, "503"},
		"junk":          {200, "<html>", "unknown encoding"},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			got, err := asof.ParseQuery(r.URL.RawQuery, nil)
			if !reflect.DeepEqual(got, q) || r.URL.Query().Get("binary") != "1" || err != nil || r.URL.Path != "/past/" || r.URL.Query().Get("node") != "a" {
				t.Errorf("%s: asked for %s", name, r.URL)
			}
			w.WriteHeader(tt.status)
			fmt.Fprint(w, tt.body)
		}))
		a, err := New(wire.Dial).Past(t.Context(), nodeAt(node), q)
		node.Close()
		switch {
		case tt.want == "" && (err != nil || !a.Same || !bytes.Equal(a.Lines[0].Value, value)):
			t.Errorf("%s: %v, want all of it", name, err)
		case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: error %v, want one with %q", name, err, tt.want)
		}
	}
}
