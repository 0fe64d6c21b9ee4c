package simulation

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/integration/harness/oracle"
)

// A lockRun is what a run has if its users use locks. They take the place of the users of plain keys,
// also in the crowds that faults call for. Other files have their parts:
//
//	lockusers_test.go   acquisitions, releases, plain and fenced writes, reads
//	semaphore_test.go   contenders for a semaphore
//	freeze_test.go      gateways that freeze in the middle of a request
//	sessions_test.go    Consul's sessions
type lockRun struct {
	w         *world
	book      *requestBook
	semaphore *semaphore
	waiting   context.Context // of the clients that wait for changes
	chance    *rand.Rand      // of mayFreeze
	freezing  atomic.Bool     // see seize

	mu      sync.Mutex // guards the rest
	bySlot  map[int]*folder
	folders []*folder
	told    map[string]map[string]oracle.Entry // what waiting clients last saw, by their key or folder
	frozen  int                                // gateways that mayFreeze has frozen
	trap    *trap                              // nil for none
}

const (
	// freedWithin is how long a healed cluster may take to free a lock. A node's blocking query for the
	// list of sessions may have been lost, and takes more than a minute to time out.
	freedWithin = 2 * time.Minute
	toldWithin  = 3 * time.Second // from then until waiting clients know
)

func newLockRun(waiting context.Context, w *world) *lockRun {
	l := &lockRun{w: w, book: newRequestBook(w), waiting: waiting, chance: w.random("freezes"),
		bySlot: map[int]*folder{}, told: map[string]map[string]oracle.Entry{}}
	l.semaphore = newSemaphore(l.book)
	return l
}

// folderOf returns the folder whose lock is in a slot. It begins a new one if that is used up.
func (l *lockRun) folderOf(slot int) *folder {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.bySlot[slot]; f != nil && (!f.usedUp() || len(l.folders) >= mostFolders) {
		return f
	}
	return l.addFolderLocked(slot)
}

// addFolderLocked begins a folder, and a client that waits for its changes.
func (l *lockRun) addFolderLocked(slot int) *folder {
	f := l.w.newFolder(l.book, slot)
	l.bySlot[slot], l.folders = f, append(l.folders, f)
	read := oracle.Request{Client: firstWaiter, Verb: oracle.Read, Key: f.lock}
	if len(l.folders)%2 == 0 { // this keeps the folder in the cache of a gateway
		read.Verb, read.Key = oracle.List, f.name
	}
	l.told[read.Key] = nil
	l.w.lives.Go(func() { l.await(read) })
	return f
}

// operate does one operation on the folder of a key's slot. The last gateway stands in for nodes.
func (l *lockRun) operate(t *target, rng *rand.Rand, user int, key string) {
	if t == nil || t.api == nil {
		t = l.w.gateways[len(l.w.gateways)-1].target()
	}
	if f := l.folderOf(slotOf(key)); t != nil && !f.usedUp() {
		f.operate(t, rng, user)
	}
}

// await repeats a blocking query. It takes another gateway after an error, and now and then.
func (l *lockRun) await(read oracle.Request) {
	rng := l.w.random("await " + read.Key)
	index := ""
	for sleep(l.waiting, min(exponential(rng, 100*time.Millisecond), time.Second/2)) == nil {
		t := pick(rng, l.w.gateways...).target()
		for stay := true; stay; stay = rng.IntN(8) > 0 {
			r, next := l.book.sendAfter(l.waiting, t, read, index)
			if r.Outcome != oracle.OK {
				break
			}
			index = next
			l.mu.Lock()
			l.told[read.Key] = r.Seen
			l.mu.Unlock()
		}
	}
}

// conclude lays each ambush where no other fault spoils it, and then ends all sessions. Their locks must
// be freed and waiting clients told, though nobody writes the keys any more. It returns the time since
// which that should be so.
func (l *lockRun) conclude() (freed int64) {
	rng := l.w.random("last ambushes")
	for _, a := range ambushes {
		l.mu.Lock()
		f := l.addFolderLocked(pick(rng, l.w.plan.slotsOfKeys()...))
		l.mu.Unlock()
		l.lay(a, rng, f)
	}
	l.w.consul.endSessions(l.w.consul.livingSessions()...)
	for end := time.Now().Add(freedWithin); time.Now().Before(end); {
		time.Sleep(toldWithin)
		if !slices.ContainsFunc(l.readAll(), showsLock) {
			break
		}
	}
	time.Sleep(toldWithin)
	freed = l.w.history.Now()
	l.mu.Lock()
	told := maps.Clone(l.told)
	l.mu.Unlock()
	for _, r := range l.readAll() {
		if r.Outcome != oracle.OK {
			l.w.fail("all is well again, but %v", r)
		} else if last, waits := told[r.Key]; waits && !maps.Equal(last, r.Seen) {
			l.w.fail("a client waits for changes, and after %v it knows %v, but %v", toldWithin, last, r)
		}
	}
	return freed
}

// readAll reads each lock, and lists each folder.
func (l *lockRun) readAll() []oracle.Request {
	reads := []oracle.Request{{Verb: oracle.List, Key: l.semaphore.name}}
	l.mu.Lock()
	for _, f := range l.folders {
		reads = append(reads, oracle.Request{Verb: oracle.Read, Key: f.lock},
			oracle.Request{Verb: oracle.List, Key: f.name})
	}
	l.mu.Unlock()
	for i, r := range reads {
		r.Client = users
		reads[i] = l.book.send(l.w.gateways[i%len(l.w.gateways)].target(), r)
	}
	return reads
}

func showsLock(r oracle.Request) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(r.Seen)),
		func(e oracle.Entry) bool { return e.Session != "" })
}

// judge holds the promises of locks against what clients saw. Each folder has keys in several slots,
// so only the end counts if writes of any slot may be lost.
func (l *lockRun) judge(freed int64) {
	w, requests, sessions := l.w, l.book.all(), l.w.consul.allSessions()
	errs := []error{recorded(w, oracle.CheckFreed)(requests, sessions, freed)}
	if len(w.ledger.losses) == 0 {
		errs = append(errs, recorded(w, oracle.CheckSemaphore)(l.semaphore.turns, sessions, l.semaphore.limit),
			recorded(w, oracle.CheckLocks)(requests, sessions, w.past.ahead+w.past.behind+time.Millisecond))
	}
	for _, err := range errs {
		if err != nil {
			w.fail("%v", err)
		}
	}
}

// A lockEffort is how much the lock users of some runs did.
type lockEffort struct{ runs, acquired, fenced, refused, unknown, turns, frozen int }

func (e *lockEffort) add(l *lockRun) {
	e.runs, e.turns, e.frozen = e.runs+1, e.turns+len(l.semaphore.turns), e.frozen+l.frozen
	for _, r := range l.book.all() {
		switch {
		case r.Verb == oracle.Read, r.Verb == oracle.List, r.Outcome == oracle.Failed:
		case r.Outcome == oracle.Unknown:
			e.unknown++
		case r.Refused:
			e.refused++
		case r.Verb == oracle.Acquire:
			e.acquired++
		case slices.ContainsFunc(r.If, func(c oracle.Condition) bool { return c.Key != r.Key }):
			e.fenced++
		}
	}
}
