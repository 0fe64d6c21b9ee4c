package authors

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
)

const (
	readsAtOnce = 16
	// loadTimeout is how long a page of a log waits for its notes.
	loadTimeout = 5 * time.Second
	// maxCached bounds the bytes that Names keeps from earlier pages: about 10,000 notes.
	maxCached = 2 << 20
	entrySize = 64 // bytes of a cached number, besides its note
)

func keyOf(number uint64) string { return fmt.Sprintf("%s%016x", record.WritersPrefix, number) }

// Names are the notes that one log has looked up. It is not safe for concurrent use.
type Names struct {
	from   kv.Getter         // nil if nothing is looked up, or no longer
	cached map[uint64]string // JSON; empty if the number has no note, or it couldn't be read
	size   int
}

// NewNames returns Names that has looked up nothing yet. from reads notes with the gateway's own rights. If it is nil,
// nobody is known.
func NewNames(from kv.Getter) *Names { return &Names{from: from, cached: map[uint64]string{}} }

// Load looks up the numbers that it hasn't yet. A log is more use without names than not at all, so
// errors only leave names out, and after a timeout there are no more lookups.
func (n *Names) Load(ctx context.Context, numbers []uint64) {
	if n.from == nil {
		return
	}
	if n.size > maxCached {
		n.cached, n.size = map[uint64]string{}, 0
	}
	missing := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(numbers))),
		func(number uint64) bool { _, ok := n.cached[number]; return ok })
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	found := make([]string, len(missing))
	var reads errgroup.Group
	reads.SetLimit(readsAtOnce)
	for i := 0; i < len(missing) && ctx.Err() == nil; i++ {
		reads.Go(func() error {
			found[i] = n.read(ctx, missing[i])
			return nil
		})
	}
	_ = reads.Wait() // none fails
	for i, number := range missing {
		n.cached[number] = found[i]
		n.size += entrySize + len(found[i])
	}
	if ctx.Err() != nil {
		n.from = nil
	}
}

// read returns the note of a number, or else that of its client's runs, as JSON. It returns "" if there is none.
func (n *Names) read(ctx context.Context, number uint64) string {
	for _, number := range []uint64{number, record.WithoutRun(number)} {
		rec, err := n.from.Get(ctx, keyOf(number), coordinator.ReadOptions{})
		if err != nil {
			return ""
		}
		if who, ok := parse(rec.Value); ok {
			return string(who.encode())
		}
	}
	return ""
}

// JSON returns the note of a number that the last Load was given, as a JSON object. It is empty if
// there is none.
func (n *Names) JSON(number uint64) string { return n.cached[number] }
