package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file stops a gateway between two messages of a transaction, while others use its keys.

const mostStopped = 8 // times that a run stops a gateway by chance

// stopOdds says of how many messages of a step one stops its gateway by chance.
var stopOdds = map[int]int{pending: 100, deciding: 25, storing: 100, cleaning: 50}

// A bankTrap is sprung in place of a message of a gateway, which is sent afterwards.
type bankTrap struct {
	death
	gateway *machine
	spring  func(req *wire.Request)
}

// sending is called before a process sends a request.
func (b *bank) sending(m *machine, req *wire.Request) {
	if v := versionSentBy(req); !v.IsZero() {
		b.mu.Lock()
		b.stamps = append(b.stamps, stamp{record.At(time.Now()), v})
		b.mu.Unlock()
	}
	b.mayStop(m, req)
}

// versionSentBy returns the version at which a request has keys change, or zero. An announcement has only a lower bound.
func versionSentBy(req *wire.Request) record.Version {
	if d := deletionDecidedBy(req); d != nil {
		return d.Version
	}
	if o := req.List.Deletions; o != nil {
		return record.Later(o.Deletion.ID, o.Deletion.Version)
	}
	return req.Record.Version
}

// mayStop springs a trap, or now and then kills or freezes a gateway.
func (b *bank) mayStop(m *machine, req *wire.Request) {
	w, step := b.w, stepOf(req)
	if stopOdds[step] == 0 || w.node(m.name) != nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if t := b.trap; t != nil && t.gateway == m && t.step == step {
		if t.after--; t.after < 0 {
			b.trap = nil
			t.spring(req)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.disturbed || b.stopped >= mostStopped || b.chance.IntN(stopOdds[step]) > 0 || !m.seize() {
		return
	}
	b.stopped++
	rng, kill := fork(b.chance), b.chance.IntN(2) == 0
	w.trace.note(m.name, "is about to send a %s", stepNames[step])
	back := w.gateway(m.name).stop(kill)
	w.faults.Go(func() {
		defer m.release()
		if rng.IntN(3) == 0 {
			pick(rng, restartAll, moveData)(w, rng)
		}
		if rng.IntN(4) > 0 {
			w.crowd(rng, "")
			own := fork(rng)
			w.faults.Go(func() { b.readAround(own, m, req) })
		}
		linger(rng, 20*time.Millisecond, time.Second, 4*time.Second)
		back()
	})
}

// readAround reads all folders through another gateway, as they are and as of a transaction's message.
func (b *bank) readAround(rng *rand.Rand, stopped *machine, req *wire.Request) {
	others := slices.DeleteFunc(slices.Clone(b.w.gateways),
		func(g *gateway) bool { return &g.machine == stopped })
	at, pastFirst := versionSentBy(req), rng.IntN(2) == 0
	if id, ok := record.TransactionOf(req.Key); ok && deletionDecidedBy(req) == nil {
		at = id
	}
	for _, past := range []bool{pastFirst, !pastFirst} {
		for _, folder := range bankFolders {
			if t := pick(rng, others...).target(); !past {
				b.readNow(t, rng, folder)
			} else if time.Until(at.Moment()) < maxSkew { // or that time hasn't come yet
				b.readAt(t, folder, at.Moment())
			}
		}
	}
}

// ambush sends a transaction whose gateway stalls at a step: it is frozen, or can't send anything
// more about one key. Others read before and after it goes on.
func (b *bank) ambush(rng *rand.Rand, step int) {
	w, g, freeze := b.w, pick(rng, b.w.gateways...), step != storing || rng.IntN(2) == 0
	sprung, answered := make(chan *wire.Request, 1), make(chan struct{})
	b.setTrap(&bankTrap{death{step, rng.IntN(replicas)}, &g.machine, func(req *wire.Request) {
		w.trace.note(g.name, "stalls before a %s, frozen: %v", stepNames[step], freeze)
		if sprung <- req; freeze {
			g.pause()
		} else {
			w.net.refuse(g.name, req.Key)
		}
	}})
	write, own := pick(rng, b.changeAccounts, b.changeAccounts, b.publish, b.publish), fork(rng)
	go func() {
		defer close(answered)
		write(g.target(), own)
		b.setTrap(nil)
	}()
	select {
	case req := <-sprung:
		linger(rng, time.Millisecond, 20*time.Millisecond)
		b.readAround(rng, &g.machine, req)
		g.resume()
		<-answered
		w.net.heal()
		b.readAround(rng, &g.machine, req)
	case <-answered:
		g.resume()
		w.net.heal()
	}
}

func (b *bank) setTrap(t *bankTrap) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.trap = t
}
