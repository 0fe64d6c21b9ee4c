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
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

const (
	// A note covers its client's writes for a day, and outlives the last of them by knownFor, which
	// has an hour for clock skew.
	day      = 24 * time.Hour
	knownFor = 31*day + time.Hour

	// maxClients bounds the notes of a day. Nobody is evicted for a newcomer, or a fleet of more clients
	// would store a note for each write.
	maxClients = 4096
	// The last places are for addresses that have fewer than fewNotes, so that one client with
	// ever-changing tokens doesn't leave all others without a name.
	reservedPlaces = 1024
	fewNotes       = 4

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
	Gateway  string      // the gateway's ID
	Limits   *limits.Set // may be nil
	Log      *slog.Logger
}

// Notes stores who is behind the numbers in a gateway's versions. It is safe for concurrent use.
type Notes struct {
	Options
	seed   maphash.Seed
	limit  *limits.Limit
	added  chan struct{} // wakes Run
	warned rate.Sometimes

	mu        sync.Mutex // guards the maps
	byNumber  map[uint64]*note
	byAddress map[string]int // how many notes each address has
}

// A note is a client that has written within the last day.
type note struct {
	number  uint64
	address string
	until   time.Time // later writes need a new note

	// Only Run uses these.
	token  string // kept until Consul's answer about it is stored
	stored bool
}

// New returns Notes, which stores nothing until Run is called.
func New(o Options) *Notes {
	return &Notes{Options: o, seed: maphash.MakeSeed(), added: make(chan struct{}, 1),
		warned:   rate.Sometimes{Interval: time.Minute},
		byNumber: map[uint64]*note{}, byAddress: map[string]int{},
		limit: o.Limits.Declare("named_writers", maxClients, "writing clients a day that history names",
			"spread the writers over more gateways, or have them keep their tokens for longer")}
}

// add has a note stored for a number, unless one covers the present time, or there is no room.
func (n *Notes) add(number uint64, c client) {
	now := time.Now().Round(0) // expiry goes by the wall clock, which also runs while a machine sleeps
	n.mu.Lock()
	defer n.mu.Unlock()
	switch known, free := n.byNumber[number], maxClients-len(n.byNumber); {
	case known != nil && now.Before(known.until):
		return
	case known != nil:
	case free == 0, free <= reservedPlaces && n.byAddress[c.address] >= fewNotes:
		n.limit.Reached()
		return
	default:
		n.byAddress[c.address]++
	}
	if len(c.token) > maxToken {
		c.token = ""
	}
	n.byNumber[number] = &note{number: number, address: c.address, until: now.Add(day),
		token: strings.Clone(c.token)} // it may be part of a long query
	poll.Wake(n.added)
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
	for number, e := range n.byNumber {
		if !e.stored || e.token != "" {
			notes = append(notes, e)
		}
		if !now.Before(e.until) {
			delete(n.byNumber, number)
			if n.byAddress[e.address]--; n.byAddress[e.address] == 0 {
				delete(n.byAddress, e.address)
			}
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
	who := by{Client: e.address, Gateway: n.Gateway}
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
		}
	}
	if _, err := n.Store.Put(ctx, record.Record{Key: keyOf(e.number), Type: "application/json",
		Value: who.encode(), Expires: e.until.Add(knownFor).Unix()}); err != nil {
		return err
	}
	if e.stored = true; complete {
		e.token = ""
	}
	return nil
}

// by is the value of a note, and the member "by" in a log.
type by struct {
	Client      string `json:"client"`
	Gateway     string `json:"gateway"`
	Accessor    string `json:"accessor,omitempty"`
	Description string `json:"description,omitempty"`
}

// maxText is how many bytes of each member a note keeps.
const maxText = 256

func (b by) encode() []byte {
	for _, text := range []*string{&b.Client, &b.Gateway, &b.Accessor, &b.Description} {
		if len(*text) > maxText {
			*text = strings.ToValidUTF8((*text)[:maxText-len("…")], "") + "…"
		}
	}
	value, _ := json.Marshal(b) // strings can't fail
	return value
}

// parse reads a note. In data of old releases, clients may have stored anything under its key.
func parse(value []byte) (b by, ok bool) {
	const maxNote = 8 << 10 // four members, with each byte escaped
	ok = len(value) <= maxNote && json.Unmarshal(value, &b) == nil && b.Client != ""
	return b, ok
}
