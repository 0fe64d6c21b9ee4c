package simulation

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/wire"
	"ringkv/integration/oracle"
)

// This file freezes a gateway between two messages of a request, while others take over its lock. Kills
// and contention alone hardly ever show whether a lock fences:
//
//	g0   prepare a, read lock: s holds it   (frozen)                             accept a
//	g1                                      end s, acquire by t, read a: old               read a

const mostFrozen = 12 // in a run

// mayFreeze is called before a process sends a request. It may freeze the gateway, so that the request
// leaves late.
func (l *lockRun) mayFreeze(m *machine, req *wire.Request) {
	odds := map[wire.Op]int{wire.OpAccept: 16, wire.OpWrite: 6, wire.OpPrepare: 48, wire.OpRead: 200}[req.Op]
	if odds == 0 || l.w.node(m.name) != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	i := slices.IndexFunc(l.folders, func(f *folder) bool { return strings.HasPrefix(req.Key, f.name) })
	if i < 0 || !l.w.disturbed || l.frozen == mostFrozen || l.ambushes.IntN(odds) > 0 ||
		l.freezing.Load() || !m.seize() {
		return
	}
	l.frozen++
	l.freezing.Store(true)
	l.w.trace.note(m.name, "freezes before op %d of %s", req.Op, req.Key)
	m.pause()
	f, rng := l.folders[i], fork(l.ambushes)
	l.w.faults.Go(func() {
		defer l.freezing.Store(false)
		defer m.release()
		l.overtake(rng, m, f, req)
	})
}

// overtake takes the lock through another gateway, and reads the key of a frozen gateway's request
// before and after that gateway goes on.
func (l *lockRun) overtake(rng *rand.Rand, frozen *machine, f *folder, req *wire.Request) {
	w := l.w
	time.Sleep(exponential(rng, time.Millisecond))
	if req.Op == wire.OpWrite && rng.IntN(2) == 0 {
		pick(rng, restartAll, moveOften)(w, rng) // ceilings are only in the memory of replicas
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
	key := req.Key
	if key == f.name { // the request belongs to a list
		key = f.lock
	}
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
