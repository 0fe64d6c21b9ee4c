package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/oracle"
)

// This file freezes a gateway between two messages of a request, while others take over its lock. Kills
// and contention alone hardly ever show whether a lock fences:
//
//	g0   prepare a, read lock: s holds it   (frozen)                             accept a
//	g1                                      end s, acquire by t, read a: old               read a

const mostFrozen = 6 // times that a run freezes a gateway by chance

// freezeOdds says of how many requests one freezes its gateway by chance.
var freezeOdds = map[wire.Op]int{wire.OpAccept: 30, wire.OpWrite: 10, wire.OpPrepare: 90, wire.OpRead: 300}

// A trap freezes a gateway just before it sends a request of one kind about a key.
type trap struct {
	gateway *machine
	op      wire.Op
	key     string
	sprung  chan struct{}
}

// mayFreeze is called before a process sends a request. It freezes a gateway if a trap says so, and now
// and then by chance, so that the request leaves late.
func (l *lockRun) mayFreeze(m *machine, req *wire.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := l.trap; t != nil && t.gateway == m && t.op == req.Op && t.key == req.Key {
		l.trap = nil
		l.freezeLocked(m, req)
		close(t.sprung)
		return
	}
	odds := freezeOdds[req.Op]
	i := slices.IndexFunc(l.folders, func(f *folder) bool { return strings.HasPrefix(req.Key, f.name) })
	if odds == 0 || i < 0 || l.w.node(m.name) != nil || l.frozen >= mostFrozen {
		return
	}
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	if !l.w.disturbed || l.chance.IntN(odds) > 0 || !l.seize(m) {
		return
	}
	l.freezeLocked(m, req)
	f, rng := l.folders[i], fork(l.chance)
	l.w.faults.Go(func() {
		defer l.release(m)
		l.overtake(rng, m, f, req.Key)
	})
}

func (l *lockRun) freezeLocked(m *machine, req *wire.Request) {
	l.frozen++
	l.w.trace.note(m.name, "freezes before op %d of %s", req.Op, req.Key)
	m.pause()
}

// seize is machine.seize for one gateway at a time: two frozen ones could wait for each other.
func (l *lockRun) seize(m *machine) bool {
	if l.freezing.Swap(true) {
		return false
	}
	seized := m.seize()
	l.freezing.Store(seized)
	return seized
}

func (l *lockRun) release(m *machine) {
	m.release()
	l.freezing.Store(false)
}

// An ambush prepares a folder for a write, and returns that with the message before which to freeze.
type ambush func(g *gateway, f *folder, rng *rand.Rand) (oracle.Request, wire.Op)

var ambushes = []ambush{lateFencedWrite, latePlainWrite, lateSessionEnd}

// lateFencedWrite often writes a new key, which counts as collected if its slot has a GC watermark.
func lateFencedWrite(g *gateway, f *folder, rng *rand.Rand) (oracle.Request, wire.Op) {
	f.acquire(g.target(), rng, 0)
	key := pick(rng, f.fenced[0], keyInSlot(fmt.Sprint(f.name, g.w.serial(), "-%d"), slotOf(f.lock)))
	return oracle.Request{Verb: oracle.Set, Key: key,
		If: []oracle.Condition{{Key: f.lock, Session: f.holder(false)}}}, wire.OpAccept
}

// latePlainWrite finds no lock, and gets a higher version than the clocks of other gateways give.
func latePlainWrite(g *gateway, f *folder, _ *rand.Rand) (oracle.Request, wire.Op) {
	f.write(g.target(), oracle.Request{Verb: oracle.Remove, Key: f.lock})
	g.setSkew(maxSkew * 4 / 5)
	return oracle.Request{Verb: oracle.Set, Key: f.lock}, wire.OpWrite
}

// lateSessionEnd is an acquisition that finds the holder's session ended, and wants to free the key.
func lateSessionEnd(g *gateway, f *folder, rng *rand.Rand) (oracle.Request, wire.Op) {
	f.acquire(g.target(), rng, 0)
	g.w.consul.endSessions(f.holder(false))
	return oracle.Request{Verb: oracle.Acquire, Key: f.lock, Session: g.w.consul.createSession(false, 0)},
		wire.OpPrepare
}

// ambushOne is the fault that lays an ambush.
func ambushOne(w *world, rng *rand.Rand) {
	w.locks.lay(pick(rng, ambushes...), rng, w.locks.folderOf(pick(rng, w.plan.slotsOfKeys()...)))
}

// lay sends the write of an ambush, and overtakes its gateway once that is frozen.
func (l *lockRun) lay(a ambush, rng *rand.Rand, f *folder) {
	g := pick(rng, l.w.gateways...)
	if f.usedUp() || !l.seize(&g.machine) {
		return
	}
	defer l.release(&g.machine)
	defer g.setSkew(time.Until(g.now()))
	r, op := a(g, f, rng)
	t := &trap{&g.machine, op, r.Key, make(chan struct{})}
	l.setTrap(t)
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		f.write(g.target(), r)
		l.setTrap(nil)
	}()
	select {
	case <-t.sprung:
	case <-answered:
	}
	if !g.up() { // otherwise the write didn't get so far
		l.overtake(rng, &g.machine, f, r.Key)
	}
	<-answered
}

func (l *lockRun) setTrap(t *trap) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trap = t
}

// overtake takes the lock through another gateway, and reads the key of a frozen gateway's request
// before and after that gateway goes on.
func (l *lockRun) overtake(rng *rand.Rand, frozen *machine, f *folder, key string) {
	w := l.w
	time.Sleep(exponential(rng, time.Millisecond))
	w.mu.Lock()
	disturbed := w.disturbed
	w.mu.Unlock()
	if disturbed && rng.IntN(3) == 0 {
		pick(rng, restartAll, moveData)(w, rng) // ceilings and lineage are only in the memory of replicas
	}
	others := slices.DeleteFunc(slices.Clone(w.gateways),
		func(g *gateway) bool { return &g.machine == frozen })
	t, user := pick(rng, others...).target(), rng.IntN(users)
	if holder := f.holder(false); holder != "" && rng.IntN(2) == 0 {
		w.consul.endSessions(holder)
	} else if holder != "" {
		f.write(t, oracle.Request{Client: user, Verb: oracle.Release, Key: f.lock, Session: holder})
	}
	f.acquire(t, rng, user)
	f.read(t, user, key, rng.IntN(2) == 0)
	linger(rng, 0, 0, 20*time.Millisecond, time.Second)
	w.trace.note(frozen.name, "goes on")
	frozen.resume()
	time.Sleep(5*time.Millisecond + exponential(rng, 20*time.Millisecond))
	f.read(t, user, key, false)
}

// restartAll kills all nodes, and starts them again at once.
func restartAll(w *world, rng *rand.Rand) {
	for _, n := range w.nodes {
		if n.seize() {
			n.kill(rng, false)
			time.Sleep(exponential(rng, time.Millisecond))
			n.start()
			n.release()
		}
	}
	time.Sleep(exponential(rng, 20*time.Millisecond))
}
