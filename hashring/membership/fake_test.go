package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errDown = errors.New("connection refused")

func member(id string) placement.Member {
	return placement.Member{ID: id, Weight: 1, Addr: id + ":5000",
		Replicas: 3}
}

func quiet() Options {
	return Options{Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
		Random: func() float64 { return 0.5 }}
}

// A cluster is some nodes, with what Consul says of them.
type cluster struct {
	mu      sync.Mutex // guards the rest
	entries []Entry
	dead    map[string]bool
	broken  map[string]bool // connections
	asked   []string        // nodes, in order
	latency time.Duration   // of each answer of a node
}

// say takes what Consul says in words: "a" passes, "a!" fails a check, and the rest isn't there.
// "a?" is silent, which Consul doesn't say.
func (c *cluster) say(words string) Registrations {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = nil
	for i, word := range strings.Fields(words) {
		e := Entry{Member: member(strings.Trim(word, "!?")), Created: uint64(i)}
		e.Failing, e.Silent = strings.Contains(word, "!"), strings.Contains(word, "?")
		c.entries = append(c.entries, e)
	}
	return Registrations{Entries: c.entries}
}

func (c *cluster) probe(ctx context.Context, m placement.Member) error {
	c.mu.Lock()
	c.asked = append(c.asked, m.ID)
	latency, dead := c.latency, c.dead[m.ID]
	c.mu.Unlock()
	sleep(ctx, latency)
	if ctx.Err() != nil || dead {
		return errDown
	}
	return nil
}

func (c *cluster) isBroken(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.broken[id]
}

// set takes ids as what is dead, or whose connection is broken.
func set(ids string) map[string]bool {
	all := map[string]bool{}
	for id := range strings.FieldsSeq(ids) {
		all[id] = true
	}
	return all
}

// shown describes a snapshot in a line: "a" passes, "a!" is failing, "a?" silent, "a!?" both.
func shown(s *placement.Snapshot) string {
	if s == nil {
		return "nothing"
	}
	var words []string
	for _, m := range s.Members {
		word := m.ID
		if m.Failing {
			word += "!"
		}
		if m.Silent {
			word += "?"
		}
		words = append(words, word)
	}
	if !slices.IsSorted(words) {
		return fmt.Sprint("not sorted: ", words)
	}
	return strings.Join(words, " ")
}

// run runs f until the test ends, and waits for it.
func run(t *testing.T, f func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
	})
}

// sleep is a wait of the tests, in a time of their own.
func sleep(ctx context.Context, d time.Duration) { poll.Pause(ctx, d) }
