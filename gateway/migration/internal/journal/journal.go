// Package journal records which keys clients change in Consul while an adoption copies their folder. Consul can't name the
// keys that have changed since an index, so without the journal, the final pass would have to compare the whole folder.
//
//	gateway   entry 7: open, app/k ──► writes app/k in Consul ──► entry 7: ended
//	mover     reads the entries ──► compares their keys ──► deletes those that have ended
//
// An entry that stays open, because the outcome of its write is unknown, is compared in every pass. Entries are hidden keys
// in ringkv, so they outlast their gateway. This package only stores them: package migration decides which requests need
// one, and its README has the rules. Start reading at Journal.Open.
package journal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

const (
	// heartbeatName is the key in a move's journal that its mover keeps rewriting. It sorts after all entries.
	heartbeatName = "~heartbeat"
	// putTries is how often an entry is sent to the nodes. A node's death can fail one write.
	putTries   = 3
	retryPause = 100 * time.Millisecond
	// concurrentDeletes is the number of deletions that are in flight together, so that they share fsyncs.
	concurrentDeletes = 32
)

// A Journal stores and reads the entries of all moves. It is safe for concurrent use.
type Journal struct {
	store   kv.Store
	writer  string // distinguishes the keys of this process's entries from those of other processes
	entries atomic.Uint64
}

// New returns a Journal in store.
func New(store kv.Store) *Journal { return &Journal{store: store, writer: rand.Text()[:12]} }

// An Entry names the keys of one request.
type Entry struct {
	// These are bytes, because JSON would change a name that isn't valid UTF-8.
	Keys     [][]byte `json:"keys,omitempty"`
	Prefixes [][]byte `json:"prefixes,omitempty"`
	// IsOpen says that the request may still change the keys.
	IsOpen bool `json:"open,omitempty"`

	moveID string
	key    string // where the entry is stored
}

// Spans returns the entry's keys and prefixes.
func (e *Entry) Spans() (spans []ownership.Span) {
	for _, key := range e.Keys {
		spans = append(spans, ownership.Key(string(key)))
	}
	for _, prefix := range e.Prefixes {
		spans = append(spans, ownership.Prefix(string(prefix)))
	}
	return spans
}

// Open stores an entry for a write that may change spans at any later time, until End or Discard is called.
func (j *Journal) Open(ctx context.Context, moveID string, spans []ownership.Span) (*Entry, error) {
	e := j.newEntry(moveID, spans)
	e.IsOpen = true
	return e, j.put(ctx, e)
}

// Add stores an entry for keys that may have changed already.
func (j *Journal) Add(ctx context.Context, moveID string, spans []ownership.Span) error {
	return j.put(ctx, j.newEntry(moveID, spans))
}

// End records that the write of an open entry has been applied to spans, and will change nothing else.
func (j *Journal) End(ctx context.Context, e *Entry, spans []ownership.Span) error {
	ended := j.newEntry(e.moveID, spans)
	ended.key = e.key
	return j.put(ctx, ended)
}

// Discard deletes an entry whose write has had no effect, or whose keys the mover has taken over.
func (j *Journal) Discard(ctx context.Context, entries ...*Entry) error {
	keys := make([]string, len(entries))
	for i, e := range entries {
		keys[i] = e.key
	}
	return j.delete(ctx, keys)
}

func (j *Journal) newEntry(moveID string, spans []ownership.Span) *Entry {
	e := &Entry{moveID: moveID, key: fmt.Sprintf("%s%s-%x", folderOf(moveID), j.writer, j.entries.Add(1))}
	for _, s := range spans {
		// Consul takes longer names than ringkv. A prefix bounds the entry, and the mover still finds and refuses the key.
		if len(s.Name) > httpapi.MaxKey {
			s = ownership.Prefix(s.Name[:httpapi.MaxKey])
		}
		if s.IsPrefix {
			e.Prefixes = append(e.Prefixes, []byte(s.Name))
		} else {
			e.Keys = append(e.Keys, []byte(s.Name))
		}
	}
	return e
}

func (j *Journal) put(ctx context.Context, e *Entry) error {
	value, err := e.encode()
	if err != nil {
		return err
	}
	for try := 1; ; try++ {
		_, err = j.store.Put(ctx, record.Record{Key: e.key, Value: value})
		if err == nil || try == putTries || ctx.Err() != nil {
			return err
		}
		poll.Pause(ctx, retryPause)
	}
}

// ErrUnreadable says that an entry can't be decoded, so the journal doesn't name all changed keys.
var ErrUnreadable = errors.New("an entry of the journal can't be decoded")

// Read calls visit with the entries of a move, a page at a time. They include each entry that was stored before the call,
// unless it was discarded.
func (j *Journal) Read(ctx context.Context, moveID string, visit func([]*Entry) error) error {
	scan := kv.Scanner{From: j.store, Prefix: folderOf(moveID), Options: coordinator.ReadOptions{Values: true},
		Omit: func(key string) bool { return key == folderOf(moveID)+heartbeatName }}
	values := kv.NewFetcher(j.store, coordinator.ReadOptions{}, nil)
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return err
		}
		var entries []*Entry
		for rec, err := range values.Records(ctx, page.Keys) {
			if err != nil {
				return err
			}
			e, err := decode(moveID, rec)
			if err != nil {
				return err
			}
			entries = append(entries, e)
		}
		if err := visit(entries); err != nil {
			return err
		}
	}
	return nil
}

// Beat records that the mover of a move is alive.
func (j *Journal) Beat(ctx context.Context, moveID string) error {
	_, err := j.store.Put(ctx, record.Record{Key: folderOf(moveID) + heartbeatName})
	return err
}

// LastBeat returns the time of a move's last Beat, by the mover's clock, or the zero time.
func (j *Journal) LastBeat(ctx context.Context, moveID string) (time.Time, error) {
	rec, err := j.store.Get(ctx, folderOf(moveID)+heartbeatName, coordinator.ReadOptions{})
	if err != nil || !rec.Exists() {
		return time.Time{}, err
	}
	return rec.Known().Moment(), nil
}

// Sweep deletes the entries and heartbeats of all moves that have ended. readTable must read the ownership table anew.
func (j *Journal) Sweep(ctx context.Context, readTable func(context.Context) (*ownership.View, error)) error {
	scan := kv.Scanner{From: j.store, Prefix: Prefix}
	for page, err := range scan.Pages(ctx) {
		if err != nil || (len(page.Keys) == 0 && page.Next == "") {
			return err
		}
		// The table is read after the page. A move is in the table before it has entries, and its ID never returns. So if
		// the table lacks the move of an entry now, that move has ended.
		view, err := readTable(ctx)
		if err != nil {
			return err
		}
		var ended []string
		for _, k := range page.Keys {
			if move := view.Table.Move; move == nil || !strings.HasPrefix(k.Key, folderOf(move.ID)) {
				ended = append(ended, k.Key)
			}
		}
		if err := j.delete(ctx, ended); err != nil {
			return err
		}
	}
	return nil
}

func (j *Journal) delete(ctx context.Context, keys []string) error {
	deletes, ctx := errgroup.WithContext(ctx)
	deletes.SetLimit(concurrentDeletes)
	for _, key := range keys {
		deletes.Go(func() error {
			_, _, err := j.store.Delete(ctx, key)
			return err
		})
	}
	return deletes.Wait()
}
