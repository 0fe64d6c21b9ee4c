package authors

import (
	"context"
	"encoding/json"
	"hash/maphash"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/reason"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

const (
	// A note covers its client's writes for a day.
	day = 24 * time.Hour

	// These are the sizes of the quotas.
	maxClients = 4096
	maxReasons = 16384

	// reasonWait is for how long after a reason's first write the responses wait for its note.
	reasonWait = time.Second

	maxToken     = 512 // bytes; Consul's have 36
	notesAtOnce  = 4
	retryEvery   = 5 * time.Second
	flushTimeout = time.Second // for the notes that wait at shutdown
)

// Options are the dependencies of Notes.
type Options struct {
	Store kv.Store // keeps the notes
	// Describe is consulacl.Control.Describe.
	Describe func(ctx context.Context, token string) (accessor, description string, err error)
	Gateway  string      // the ID of the gateway or node
	Limits   *limits.Set // may be nil
	Log      *slog.Logger
}

// Notes stores who is behind the numbers in a gateway's versions. It is safe for concurrent use.
type Notes struct {
	Options
	seed   maphash.Seed
	added  chan struct{} // wakes Run
	warned rate.Sometimes

	mu             sync.Mutex // guards the rest
	byNumber       map[uint64]*note
	byTag          map[uint64]int // how many notes each tag has
	names, reasons *quota
}

// A note is a client that has written within the last day.
type note struct {
	number, tag uint64
	address     string
	quota       *quota
	until       time.Time     // later writes need a new note
	tried       chan struct{} // closed after the first try to store the note

	// Only Run uses these.
	token, reason   string // kept until the note is stored with Consul's answer about the token
	stored, isTried bool
}

// awaitFirstTry waits until the note is stored, or that has failed, or reasonWait is over.
func (e *note) awaitFirstTry(ctx context.Context) {
	select {
	case <-e.tried:
	case <-ctx.Done():
	case <-time.After(min(reasonWait, time.Until(e.until.Add(reasonWait-day)))):
	}
}

// New returns Notes, which stores nothing until Run is called.
func New(o Options) *Notes {
	return &Notes{Options: o, seed: maphash.MakeSeed(), added: make(chan struct{}, 1),
		warned:   rate.Sometimes{Interval: time.Minute},
		byNumber: map[uint64]*note{}, byTag: map[uint64]int{},
		names: newQuota(maxClients, o.Limits.Declare("named_writers", maxClients, "writing clients a day that history names",
			"spread the writers over more gateways, or have them keep their tokens for longer")),
		reasons: newQuota(maxReasons, o.Limits.Declare("named_reasons", maxReasons, "reasons a day that history records",
			"give the writes of one job the same reason, or spread the writers over more gateways"))}
}

// admitsReason reports whether the reason of a request can be recorded. Only a write takes from the quota, so that a
// rejected request costs nobody's reason. The requests that are under way may therefore exceed it.
func (n *Notes) admitsReason(a *author) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.byTag[a.tag] > 0 || n.reasons.admits(a.address)
}

// add has a note stored for a number, unless one covers the present time. It returns the note, or nil if that is beyond
// the quota.
func (n *Notes) add(number uint64, a *author) *note {
	now := time.Now().Round(0) // expiry goes by the wall clock, which also runs while a machine sleeps
	n.mu.Lock()
	defer n.mu.Unlock()
	quota := n.names
	if a.reason != "" && a.reason != lostReason {
		quota = n.reasons
	}
	switch known := n.byNumber[number]; {
	case known != nil && now.Before(known.until):
		return known
	case known != nil:
		n.forgetLocked(known)
	case quota == n.names && !quota.admits(a.address):
		return nil
	}
	e := &note{number: number, tag: a.tag, address: a.address, quota: quota, until: now.Add(day),
		tried: make(chan struct{}), reason: strings.Clone(a.reason)}
	if len(a.token) <= maxToken {
		e.token = strings.Clone(a.token) // it may be part of a long query
	}
	n.byNumber[number] = e
	n.byTag[e.tag]++
	quota.take(e.address)
	poll.Wake(n.added)
	return e
}

func (n *Notes) forgetLocked(e *note) {
	delete(n.byNumber, e.number)
	e.quota.release(e.address)
	n.byTag[e.tag]--
	if n.byTag[e.tag] == 0 {
		delete(n.byTag, e.tag)
	}
}

// Run stores notes until ctx is done, and then once more those that wait. It never fails.
func (n *Notes) Run(ctx context.Context) error {
	poll.Every(ctx, retryEvery, n.added, func(ctx context.Context) {
		if err := n.storeAll(ctx); err != nil && ctx.Err() == nil {
			n.warned.Do(func() {
				n.Log.Warn("can't record which clients are writing, so history lacks their names until a retry succeeds",
					"error", err)
			})
		}
	})
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	if err := n.storeAll(ctx); err != nil {
		n.Log.Warn("can't record which clients have written, so history lacks some of their names", "error", err)
	}
	return nil
}

// waiting forgets the notes whose day is over, and returns those that have yet to be stored in full.
func (n *Notes) waiting() (notes []*note) {
	now := time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.byNumber {
		if !e.stored || e.token != "" {
			notes = append(notes, e)
		}
		if !now.Before(e.until) {
			n.forgetLocked(e)
		}
	}
	return notes
}

// storeAll tries each waiting note once. An outage costs it only a few calls: it ends at the first
// error of the Store, and goes on without Consul after the first error of that.
func (n *Notes) storeAll(ctx context.Context) error {
	var consulDown atomic.Bool
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(notesAtOnce)
	for _, e := range n.waiting() {
		group.Go(func() error {
			if !e.isTried {
				e.isTried = true
				defer close(e.tried)
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			return n.store(ctx, e, &consulDown)
		})
	}
	return group.Wait()
}

// store stores a note. If Consul doesn't answer, the note has only the address until it does.
func (n *Notes) store(ctx context.Context, e *note, consulDown *atomic.Bool) error {
	who := by{Client: e.address, Gateway: n.Gateway, Reason: e.reason}
	complete := e.token == ""
	if !complete && !consulDown.Load() {
		var err error
		if who.Accessor, who.Description, err = n.Describe(ctx, e.token); err != nil {
			consulDown.Store(true)
		}
		complete = err == nil
	}
	if e.stored && !complete {
		return nil
	}
	if e.token != "" && who.Accessor == "" { // an earlier note may be all that is left of the token
		rec, err := n.Store.Get(ctx, keyOf(e.number), coordinator.ReadOptions{})
		if err != nil {
			return err
		}
		if earlier, ok := parse(rec.Value); ok {
			who = earlier
			who.Unused = false
		}
	}
	if _, err := n.Store.Put(ctx, who.record(e.number)); err != nil {
		return err
	}
	e.stored = true
	if complete {
		e.token, e.reason = "", ""
	}
	return nil
}

// by is the value of a note. Its first four members are the member "by" in a log.
type by struct {
	Client      string `json:"client"`
	Gateway     string `json:"gateway"`
	Accessor    string `json:"accessor,omitempty"`
	Description string `json:"description,omitempty"`
	Reason      string `json:"reason,omitempty"`
	Unused      bool   `json:"unused,omitempty"` // see sweep.go
}

// record returns the note of a number.
func (b by) record(number uint64) record.Record {
	return record.Record{Key: keyOf(number), Type: "application/json", Value: b.encode()}
}

// maxText is how many bytes a note keeps of each member but the reason.
const maxText = 256

func (b by) encode() []byte {
	for _, text := range []*string{&b.Client, &b.Gateway, &b.Accessor, &b.Description} {
		*text = reason.Shorten(*text, maxText)
	}
	b.Reason = reason.Shorten(b.Reason, reason.MaxSize)
	value, _ := json.Marshal(b) // strings can't fail
	return value
}

// parse reads a note. In data of old releases, clients may have stored anything under its key.
func parse(value []byte) (b by, ok bool) {
	const maxNote = 10 << 10 // all members, with each byte escaped
	ok = len(value) <= maxNote && json.Unmarshal(value, &b) == nil && b.Client != ""
	return b, ok
}
