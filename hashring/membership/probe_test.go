package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/consultest"
)

// serve returns a node that answers its health check with h.
func serve(t *testing.T, id string, h http.HandlerFunc) placement.Member {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return placement.Member{ID: id, Weight: 1, Addr: server.Listener.Addr().String()}
}

// healthy answers as a node of the id does.
func healthy(id string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health-check" || r.URL.Query().Get("node") != id {
			http.Error(w, "this is node "+id, http.StatusServiceUnavailable)
		}
	}
}

func TestHTTPProbe(t *testing.T) {
	good := serve(t, "n1", healthy("n1"))
	odd := serve(t, "a&b=c d", healthy("a&b=c d"))
	impostor := serve(t, "n1", healthy("n2"))
	elsewhere := serve(t, "n1", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+good.Addr+"/health-check?node=n1", http.StatusFound)
	})
	endless := serve(t, "n1", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		for r.Context().Err() == nil {
			if _, err := w.Write([]byte(strings.Repeat("x", 64<<10))); err != nil {
				return
			}
		}
	})
	hanging := serve(t, "n1", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	dead := serve(t, "n1", healthy("n1"))
	dead.Addr = "127.0.0.1:1"
	const enough = 10 * time.Second // on a machine with other work to do
	for _, c := range []struct {
		name   string
		member placement.Member
		limit  time.Duration
		want   string // in the error; empty if it serves
	}{
		{"serves", good, enough, ""},
		{"serves under an odd id", odd, enough, ""},
		{"another node", impostor, enough, "this is node n2"},
		{"redirects", elsewhere, enough, "302"},
		{"endless body", endless, enough, "503"},
		{"hangs", hanging, 300 * time.Millisecond, "deadline"},
		{"is dead", dead, enough, "refused"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), c.limit)
		err := NewHTTPProbe()(ctx, c.member)
		cancel()
		switch {
		case c.want == "" && err != nil:
			t.Errorf("%s: probe = %v, want nil", c.name, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%s: probe = %v, want an error with %q", c.name, err, c.want)
		}
	}
}

func TestAskingManyIsBounded(t *testing.T) {
	var all []placement.Member
	for i := range 3 * probesAtOnce {
		all = append(all, member(fmt.Sprint(i)))
	}
	running := make(chan struct{}, probesAtOnce)
	errs := probeAll(t.Context(), all, func(_ context.Context, m placement.Member) error {
		select {
		case running <- struct{}{}:
		default:
			t.Errorf("more than %d questions at once", probesAtOnce)
		}
		defer func() { <-running }()
		return errors.New(m.ID)
	}, probeTimeout)
	for i, err := range errs {
		if err == nil || err.Error() != all[i].ID {
			t.Fatalf("answer %d is of %v", i, err)
		}
	}
}

func TestNodesOfAListNameTheirWireVersion(t *testing.T) {
	for header, want := range map[string]int{"": 3, "4": 4} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(WireHeader, header)
		}))
		s, err := FromList([]string{node.Listener.Addr().String()},
			Options{Replicas: 1, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = s.Run(ctx) }) // it returns nil
		consultest.Await(t, "the node passes", func() bool { return len(passing(s.View())) == 1 })
		if got := s.View().Nodes()[0].Wire; got != want {
			t.Errorf("with the header %q, the node speaks %d, want %d", header, got, want)
		}
		cancel()
		running.Wait()
		node.Close()
	}
}
