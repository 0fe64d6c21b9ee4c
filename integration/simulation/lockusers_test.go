package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"ringkv/integration/harness/oracle"
)

// This file has the users of locks. Each folder has a lock, and two keys that it fences.

const (
	writesPerFolder = 84 // each one of unknown outcome counts unknownCost times
	mostFolders     = 6  // of a run
)

// A folder is the keys that one order has to explain, and what its users tell each other.
type folder struct {
	book       *requestBook
	name, lock string
	fenced     [2]string

	mu      sync.Mutex // guards the rest
	left    int        // writes that it may yet have
	flying  int        // writes under way
	holders [2]string  // the session that has acquired the lock last, and the one before
}

// newFolder returns a folder whose lock is in a slot. One of its other keys is in the next slot.
func (w *world) newFolder(book *requestBook, slot int) *folder {
	f := &folder{book: book, name: fmt.Sprint("f", w.serial(), "/"), left: writesPerFolder}
	slots := w.plan.slotsOfKeys()
	next := slots[(slices.Index(slots, slot)+1)%len(slots)]
	f.lock = keyInSlot(f.name+"lock%d", slot)
	f.fenced = [2]string{keyInSlot(f.name+"a%d", slot), keyInSlot(f.name+"b%d", next)}
	return f
}

// keyInSlot returns the first key of a slot that a format makes of a number.
func keyInSlot(format string, slot int) string {
	for i := 0; ; i++ {
		if key := fmt.Sprintf(format, i); slotOf(key) == slot {
			return key
		}
	}
}

func (f *folder) usedUp() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.left <= 0
}

// write sends a write with a new value, unless the judge would have too many orders to try.
func (f *folder) write(t *target, r oracle.Request) {
	f.mu.Lock()
	if f.left <= 0 || f.flying >= mostFlying {
		f.mu.Unlock()
		return
	}
	f.left, f.flying = f.left-1, f.flying+1
	f.mu.Unlock()
	if r.Verb != oracle.Remove {
		r.Value = fmt.Sprint("v", f.book.w.serial()%1_000_000)
	}
	r = f.book.send(t, r)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.flying--
	switch {
	case r.Outcome == oracle.Failed: // the judge leaves it out
		f.left++
	case r.Outcome == oracle.Unknown:
		f.left -= unknownCost
	case r.Outcome == oracle.OK && r.Verb == oracle.Acquire && !r.Refused && r.Session != f.holders[0]:
		f.holders = [2]string{r.Session, f.holders[0]}
	}
}

// holder returns the session that users take for the holder, or the one before. It is empty at first.
func (f *folder) holder(former bool) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if former && f.holders[1] != "" {
		return f.holders[1]
	}
	return f.holders[0]
}

// read reads a key, alone or by a list of the folder. It returns the condition that the key is still
// the same, nil if the read has failed.
func (f *folder) read(t *target, user int, key string, byList bool) []oracle.Condition {
	r := oracle.Request{Client: user, Verb: oracle.Read, Key: key}
	if byList {
		r.Verb, r.Key = oracle.List, f.name
	}
	if r = f.book.send(t, r); r.Outcome != oracle.OK {
		return nil
	}
	return []oracle.Condition{{Key: key, Entry: r.Seen[key]}}
}

// acquire tries to acquire the lock for a new session, which may end with a lock delay.
func (f *folder) acquire(t *target, rng *rand.Rand, user int) {
	c := f.book.w.consul
	session := c.createSession(rng.IntN(2) == 0, pick(rng, 0, 0, 0, 20*time.Millisecond, time.Second))
	f.write(t, oracle.Request{Client: user, Verb: oracle.Acquire, Key: f.lock, Session: session})
	if f.holder(false) != session && rng.IntN(4) > 0 {
		c.endSessions(session)
	}
}

// operate does what one user of the lock may do, and often reads afterwards.
func (f *folder) operate(t *target, rng *rand.Rand, user int) {
	holder, key := f.holder(rng.IntN(6) == 0), pick(rng, f.fenced[:]...)
	r := oracle.Request{Client: user, Verb: pick(rng, oracle.Set, oracle.Set, oracle.Remove), Key: key}
	switch what := rng.IntN(20); {
	case holder == "" || what < 4:
		f.acquire(t, rng, user)
	case what < 7:
		r.Verb, r.Key, r.Session = pick(rng, oracle.Release, oracle.Release, oracle.Acquire), f.lock, holder
		f.write(t, r)
	case what < 8:
		f.book.w.consul.endSessions(holder)
	case what < 11:
		r.Key = pick(rng, f.lock, f.lock, f.lock, key)
		f.write(t, r)
	case what < 13: // ?cas
		r.Key = pick(rng, f.lock, f.lock, key)
		f.writeIfSame(t, r, r.Key)
	case what < 17:
		r.If = []oracle.Condition{{Key: f.lock, Session: holder}}
		f.write(t, r)
	case what < 18:
		f.writeIfSame(t, r, f.lock)
	case what < 19:
		r.Key = f.fenced[0]
		f.writeIfSame(t, r, f.lock, f.fenced[1])
	default:
		f.checkEachOther(t, rng, user)
	}
	if rng.IntN(2) == 0 {
		f.read(t, user, pick(rng, f.lock, key, key), rng.IntN(3) == 0)
	}
}

// writeIfSame reads some keys, and sends the write on the condition that they haven't changed.
func (f *folder) writeIfSame(t *target, r oracle.Request, keys ...string) {
	for _, key := range keys {
		r.If = append(r.If, f.read(t, r.Client, key, false)...)
	}
	if len(r.If) == len(keys) {
		f.write(t, r)
	}
}

// checkEachOther sends two transactions at once, each of which checks the key that the other writes.
func (f *folder) checkEachOther(t *target, rng *rand.Rand, user int) {
	same := slices.Concat(f.read(t, user, f.fenced[1], false), f.read(t, user, f.fenced[0], false))
	if len(same) < len(f.fenced) {
		return
	}
	var both sync.WaitGroup
	for i, through := range []*target{t, pick(rng, f.book.w.gateways...).target()} {
		time.Sleep(exponential(rng, 200*time.Microsecond))
		both.Go(func() {
			f.write(through,
				oracle.Request{Client: user, Verb: oracle.Set, Key: f.fenced[i], If: same[i : i+1]})
		})
	}
	both.Wait()
}
