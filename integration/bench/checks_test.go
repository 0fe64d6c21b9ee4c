//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// These tests show the benchmark servers that misbehave: it must not report them as fast.

func serve(t *testing.T, handler http.HandlerFunc) endpoint {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return endpoint{addr: server.Listener.Addr().String()}
}

func TestOnlyCompleteListsAreAnswers(t *testing.T) {
	for _, test := range []struct {
		name, query string
		status      int
		body, cause string
		refusal     bool
	}{
		{"all names", "keys", 200, `["a","b"]`, "", false},
		{"all values", "recurse", 200, `[{"Key":"a"},{"Key":"b"}]`, "", false},
		{"a missing name", "keys", 200, `["a"]`, "wrong answer", false},
		{"a missing value", "recurse", 200, `[{"Key":"a"}]`, "wrong answer", false},
		{"broken off", "keys", 200, `["a","b"`, "connection", false},
		{"shed, as text", "keys", 500, "send less (overloaded)\n", "500 overloaded", true},
		{"shed, as JSON", "keys", 503, `{"error":"overloaded"}`, "503 overloaded", true},
		{"down", "keys", 500, "start them (quorum_unavailable)", "500 quorum_unavailable", false},
	} {
		c := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			if test.cause == "connection" {
				w.Header().Set("Content-Length", "100")
			}
			w.WriteHeader(test.status)
			io.WriteString(w, test.body)
		}).client(t.Context())
		got := new(failure)
		errors.As(c.list("app/", test.query, 2), &got)
		c.close()
		if got.cause != test.cause || got.refusal != test.refusal {
			t.Errorf("%s: got %+v, want cause %q and refusal %v", test.name, *got, test.cause, test.refusal)
		}
	}
}

func TestRefusalsAreNoAnswersAndNoFailures(t *testing.T) {
	refused := make(chan struct{})
	var outcomes tally
	stop := traffic{clients: 1, request: func(c *client) error {
		if c.index++; c.index == 1 {
			return &failure{refusal: true}
		}
		close(refused)
		<-c.ctx.Done() // as with a server that hangs
		return c.ctx.Err()
	}}.start(t.Context(), &outcomes)
	<-refused
	stop()
	if got := outcomes.problems(); got != "0 failed, 1 refused" || outcomes.answers() != 0 {
		t.Errorf("%d answers and %s, want only one refusal", outcomes.answers(), got)
	}
}

func TestAClientThatNeverHearsOfAChangeIsCounted(t *testing.T) {
	var flags string
	changed := make(chan struct{})
	handler := func(deaf bool) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			switch index := r.URL.Query().Get("index"); {
			case r.Method == "PUT":
				flags = r.URL.Query().Get("flags")
				close(changed)
			case index == "0":
				w.Header().Set("X-Consul-Index", "1")
				io.WriteString(w, `[{"Flags":0,"Value":""}]`)
			case index == "1" && !deaf:
				<-changed
				w.Header().Set("X-Consul-Index", "2")
				fmt.Fprintf(w, `[{"Flags":%s,"Value":""}]`, flags)
			default:
				<-r.Context().Done()
			}
		}
	}
	good := serve(t, handler(false))
	target := watchedKey("k", good, 2)
	target.clients = append(target.clients, serve(t, handler(true)))
	w, err := startWatchers(t.Context(), target)
	defer w.stop()
	writer := good.client(t.Context())
	defer writer.close()
	if err = errors.Join(err, w.change(writer, target)); err != nil {
		t.Fatal(err)
	}
	for tries := 0; w.answers() < 2 && tries < 1000; tries++ {
		w.await(t.Context(), 10*time.Millisecond)
	}
	if missed := w.await(t.Context(), 0); missed != 1 || w.answers() != 2 {
		t.Errorf("%d missed and %d delivered, want 1 and 2", missed, w.answers())
	}
}

func TestLostIncrementsAreAnError(t *testing.T) {
	forgetful := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "PUT" {
			io.WriteString(w, "true")
		} else {
			io.WriteString(w, `[{"Flags":0,"Value":""}]`)
		}
	})
	// On a busy machine, a run may end before its first increment, and then has lost none.
	var err error
	for deadline := time.Now().Add(time.Minute); err == nil && time.Now().Before(deadline); {
		_, err = increments(t.Context(), []endpoint{forgetful}, "k", 2, 300*time.Millisecond)
	}
	if err == nil {
		t.Error("increments() = nil with a server that stores nothing")
	}
}

func TestUnlistedPrefixesAreDistinctAndSelectOneFolder(t *testing.T) {
	l := folders(12, 3)
	keys, next, seen := slices.Collect(l.keys), l.unlisted(), map[string]bool{}
	for range l.folders * len(padding) {
		prefix, selected := next(), 0
		for _, key := range keys {
			if strings.HasPrefix(key, prefix) {
				selected++
			}
		}
		if seen[prefix] || selected != l.each || strings.HasSuffix(prefix, "/") {
			t.Fatalf("%q selects %d keys, want %d; seen before: %v", prefix, selected, l.each, seen[prefix])
		}
		seen[prefix] = true
	}
}

func TestFirstListsFailRatherThanRepeatAPrefix(t *testing.T) {
	var seen sync.Map
	body := strings.Repeat("{}", 100_000)
	to := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if _, again := seen.LoadOrStore(r.URL.Path, true); again {
			t.Errorf("%s was listed twice", r.URL.Path)
		}
		io.WriteString(w, body)
	})
	b, s := &bench{rounds: 2, each: time.Minute}, system{listed: map[workload]int{}}
	for round := range b.rounds + 1 {
		_, err := b.lists(t.Context(), s, to, workload{what: "recurse", bytes: inLargeFolder, unlisted: true})
		if (err != nil) != (round == b.rounds) {
			t.Errorf("round %d of %d: lists() = %v, want only the extra round to fail", round+1, b.rounds, err)
		}
	}
}

func TestSaturateFindsWhereMoreClientsGainLittle(t *testing.T) {
	for _, test := range []struct {
		rates            map[int]float64
		saturating, best int
	}{
		{map[int]float64{6: 700, 24: 100}, 6, 6},
		{map[int]float64{6: 100, 24: 400, 96: 440}, 24, 96},
		{map[int]float64{6: 100, 24: 400, 96: 300, 384: 800}, 384, 384}, // one step was disturbed
		{map[int]float64{6: 1, 24: 4, 96: 16, 384: 64, 1536: 256}, 384, 384},
	} {
		saturating, best, err := saturate(384, func(n int) (float64, error) { return test.rates[n], nil })
		if saturating != test.saturating || best != test.best || err != nil {
			t.Errorf("saturate(%v) = %d, %d, %v, want %d, %d", test.rates, saturating, best, err,
				test.saturating, test.best)
		}
	}
}
