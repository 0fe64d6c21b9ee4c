package authors

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/reason"
	"ringkv/hashring/protocol/record"
)

const (
	readsAtOnce = 16
	// loadTimeout is how long a page of a log waits for its notes.
	loadTimeout = 5 * time.Second
	// maxCached bounds the bytes that Names keeps from earlier pages: about 10,000 notes.
	maxCached = 2 << 20
	entrySize = 64 // bytes of a cached number, besides its note

	// unavailable takes the place of a note that couldn't be read, so that nobody takes its change for anonymous.
	unavailable = `,"by_unavailable":true`
)

func keyOf(number uint64) string { return fmt.Sprintf("%s%016x", record.WritersPrefix, number) }

// Names are the notes that one log has looked up. It is not safe for concurrent use.
type Names struct {
	from        kv.Getter         // nil if nothing is looked up
	cached      map[uint64]string // has the results of Members, for the notes that could be read
	hasTimedOut bool
	size        int
}

// NewNames returns Names that has looked up nothing yet. from reads notes with the gateway's own rights. If it is nil,
// nobody is known.
func NewNames(from kv.Getter) *Names { return &Names{from: from, cached: map[uint64]string{}} }

// Load looks up the numbers that it hasn't yet. A log is more use without names than not at all, so
// errors only make names unavailable, and after a timeout there are no more lookups.
func (n *Names) Load(ctx context.Context, numbers []uint64) {
	if n.from == nil || n.hasTimedOut {
		return
	}
	if n.size > maxCached {
		n.cached, n.size = map[uint64]string{}, 0
	}
	missing := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(numbers))),
		func(number uint64) bool { _, ok := n.cached[number]; return ok })
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	found := slices.Repeat([]string{unavailable}, len(missing))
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
		if found[i] != unavailable {
			n.cached[number] = found[i]
			n.size += entrySize + len(found[i])
		}
	}
	n.hasTimedOut = ctx.Err() != nil
}

// numbersFor returns the numbers under which the note for a version's Writer may be: its own, that of its client's runs,
// and the same for a write that has collided.
func numbersFor(writer uint64) [4]uint64 {
	beforeCollision := record.Version{Writer: writer}.Reindexed().Writer // for a Writer, that is its own inverse
	return [...]uint64{writer, record.WithoutRun(writer), beforeCollision, record.WithoutRun(beforeCollision)}
}

// read returns the note for a Writer, as Members does.
func (n *Names) read(ctx context.Context, writer uint64) string {
	for _, number := range numbersFor(writer) {
		rec, err := n.from.Get(ctx, keyOf(number), coordinator.ReadOptions{})
		if err != nil {
			return unavailable
		}
		if who, ok := parse(rec.Value); ok {
			return who.members()
		}
	}
	return ""
}

// members returns the note as the members of a line in a log.
func (b by) members() string {
	why := reason.Shorten(b.Reason, reason.MaxSize)
	b.Reason, b.Unused = "", false
	text := append([]byte(`,"by":`), b.encode()...)
	if why != "" {
		quoted, _ := json.Marshal(why) // a string can't fail
		text = append(append(text, `,"reason":`...), quoted...)
	}
	return string(text)
}

// Members returns what a line of a log says about a number that the last Load was given: "by" and "reason", or else
// "by_unavailable". Each member follows a comma. The result is empty if the number has no note.
func (n *Names) Members(number uint64) string {
	members, isCached := n.cached[number]
	if !isCached && n.from != nil {
		return unavailable
	}
	return members
}
