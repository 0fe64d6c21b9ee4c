package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

var discard = slog.New(slog.DiscardHandler)

var errAway = errors.New("consul is away")

// A fakeKey is a Key of the test's own. It keeps all that was ever written.
type fakeKey struct {
	delay func() time.Duration // before a write takes effect

	mu       sync.Mutex // guards the rest
	value    []byte
	modified uint64
	index    uint64
	written  []*placement.Document
	gets     int
	err      error
}

func (k *fakeKey) Get(context.Context) ([]byte, uint64, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.gets++
	return k.value, k.modified, k.err
}

func (k *fakeKey) CompareAndSet(_ context.Context, value []byte, modified uint64) (bool, error) {
	if k.delay != nil {
		time.Sleep(k.delay())
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.err != nil {
		return false, k.err
	}
	if k.modified != modified {
		return false, nil
	}
	d, err := placement.Parse(value)
	if err != nil {
		return false, err
	}
	k.index++
	k.value, k.modified, k.written = value, k.index, append(k.written, d)
	return true, nil
}

// set changes the key as somebody else would; an empty value deletes it.
func (k *fakeKey) set(value []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.index++
	k.value, k.modified = value, k.index
	if len(value) == 0 {
		k.modified = 0
	}
}

func (k *fakeKey) fail(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.err = err
}

// last returns the document written last, nil if there is none.
func (k *fakeKey) last() *placement.Document {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.written) == 0 {
		return nil
	}
	return k.written[len(k.written)-1]
}

// A world is what controllers see: who passes, and what those nodes remember.
type world struct {
	t   *testing.T
	key *fakeKey
	poll.Latest[placement.Snapshot]

	mu      sync.Mutex      // guards the rest
	silent  map[string]bool // nodes that don't answer
	docs    map[string]*placement.Document
	asked   int
	follow  bool // everybody remembers what the key holds
	outages time.Time
}

func newWorld(t *testing.T) *world {
	return &world{
		t: t, key: &fakeKey{}, follow: true,
		silent: map[string]bool{}, docs: map[string]*placement.Document{},
	}
}

// pass makes exactly these nodes pass.
func (w *world) pass(words string) {
	snap := &placement.Snapshot{Changed: time.Now()}
	for _, c := range candidates(w.t, words) {
		snap.Members = append(snap.Members, c.Member)
	}
	w.Publish(snap)
}

func (w *world) remembered(ctx context.Context, m placement.Member) (*placement.Document, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked++
	if w.silent[m.ID] {
		w.mu.Unlock()
		<-ctx.Done()
		w.mu.Lock()
		return nil, ctx.Err()
	}
	if w.follow {
		return w.key.last(), nil
	}
	return w.docs[m.ID], nil
}

// counts returns how often the key was read and nodes were asked.
func (w *world) counts() (gets, asked int) {
	w.key.mu.Lock()
	defer w.key.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.key.gets, w.asked
}

// run runs a controller in the world until the returned function is called. It is always its turn,
// unless changes says who it is.
func (w *world) run(changes ...func(*Options)) (*Controller, func()) {
	o := Options{
		Key: w.key, Members: &w.Latest, Replicas: 3,
		Remembered: w.remembered, Progress: (&mover{w: w}).progress,
		Own:        func() *placement.Document { return nil },
		LastOutage: func() time.Time { return w.outages },
		Log:        discard,
	}
	for _, change := range changes {
		change(&o)
	}
	c := New(o)
	if o.ID == "" {
		c.turn = func(*placement.Snapshot, time.Time) bool { return true }
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	return c, func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("Run = %v, want nil once its context is done", err)
		}
	}
}

// refusal returns the refusal in err, nil if there is none.
func refusal(err error) *Refusal {
	r, _ := errors.AsType[*Refusal](err)
	return r
}

// refuses reports whether err is a refusal with that part in its reason.
func refuses(err error, part string) bool {
	r := refusal(err)
	return r != nil && strings.Contains(r.Reason, part)
}

// want waits for a document, no longer than limit.
func (w *world) want(limit time.Duration, document string) {
	w.t.Helper()
	deadline := time.Now().Add(limit)
	for line(w.key.last()) != document {
		if time.Now().After(deadline) {
			w.t.Fatalf("after %v the placement is %s, want %s", limit, line(w.key.last()), document)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// wantStill fails if the placement becomes another than document within d.
func (w *world) wantStill(d time.Duration, document string) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if got := line(w.key.last()); got != document {
			w.t.Fatalf("the placement is %s, want %s to stay", got, document)
		}
	}
}

func inBubble(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(newWorld(t)) })
}

// wantChain fails unless each document written follows from the one before.
func (w *world) wantChain() {
	w.t.Helper()
	for i, d := range w.key.written {
		if d.Generation != uint64(i) {
			w.t.Fatalf("document %d has generation %d", i, d.Generation)
		}
		if i == 0 {
			continue
		}
		logged := line(&placement.Document{Generation: d.Log[0].Generation, Nodes: d.Log[0].Nodes})
		if written := line(w.key.written[i-1]); logged != written {
			w.t.Fatalf("generation %d follows from %s, want %s", i, logged, written)
		}
	}
}

// within returns random times up to d, the same for the same seed.
func within(d time.Duration, seed uint64) func() time.Duration {
	var mu sync.Mutex // guards r
	r := rand.New(rand.NewPCG(seed, seed))
	return func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return time.Duration(r.Int64N(int64(d)))
	}
}

func nodeNames(n int) string {
	var words []string
	for i := range n {
		words = append(words, fmt.Sprintf("n%02d", i))
	}
	return strings.Join(words, " ")
}
