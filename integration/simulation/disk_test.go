package simulation

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore"
)

// errDead is what the disk says to a process that has been killed.
var errDead = errors.New("this process is dead")

// A slowStore takes its time to make a batch durable, and to compact.
type slowStore struct {
	*jsonstore.Store
	by   *process
	rng  *rand.Rand
	turn chan struct{} // holds one token; a mutex would stop the fake time
}

// openStore opens the store on the node's disk. It compacts only in compact.
func (n *node) openStore(by *process, rng *rand.Rand) (_ *slowStore, err error) {
	s := &slowStore{by: by, rng: rng, turn: make(chan struct{}, 1)}
	s.turn <- struct{}{}
	d := n.disk.Load()
	options := jsonstore.Options{
		Node: n.name, Disk: n.diskID(), Manual: true, Now: n.now, At: s.at,
		SegmentBytes: n.w.plan.segment, History: n.w.plan.retention(), HistoryBytes: n.w.plan.history,
	}
	if _, size := d.Space(); size > 0 { // as retention.go of kvnode does
		options.HistoryBytes = size / 10
		options.HistoryRoom = func() int64 { free, size := d.Space(); return free - size/20 }
	}
	s.Store, err = jsonstore.Open(d, options)
	return s, err
}

// at lets time pass within a compaction, so that writes and crashes come between its steps.
func (s *slowStore) at(point string) {
	if strings.HasPrefix(point, "compact-") {
		s.pass()
	}
	if point == jsonstore.PointCompactDone {
		s.by.m.w.count(&s.by.m.w.compacted)
	}
}

// compact does what a store does in the background of a real node.
func (s *slowStore) compact() error {
	for sleep(s.by.ctx, 200*time.Millisecond+exponential(s.rng, time.Second)) == nil {
		_ = s.Compact(s.by.ctx) // a disk that fails is a fault, and the next time it may work
	}
	return nil
}

// Apply implements store.Store.
func (s *slowStore) Apply(b store.Batch) error {
	<-s.turn
	defer func() { s.turn <- struct{}{} }()
	s.pass()
	s.awaitSync()
	if !s.by.alive() {
		return errDead
	}
	n := s.by.m.w.node(s.by.m.name)
	if len(b.Drop) > 0 {
		n.newEra()
	}
	err := s.Store.Apply(b)
	if len(b.Drop) > 0 {
		n.newEra()
	}
	s.pass()
	return err
}

// Check implements store.Store.
func (s *slowStore) Check(ctx context.Context) error {
	s.awaitSync()
	return s.Store.Check(ctx)
}

// awaitSync lets the time pass that an fsync takes longer on a throttled disk.
func (s *slowStore) awaitSync() {
	if d := s.by.m.slowSync.Load(); d > 0 {
		time.Sleep(time.Duration(d))
	}
}

// newEra notes that what the node holds may be older from now on. If a slot that it gave up comes
// back, writes that were never decided may be missing.
func (n *node) newEra() {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.eras++
}

// pass lets the time of half a write pass, and longer if the machine is paused.
func (s *slowStore) pass() {
	time.Sleep(20*time.Microsecond + exponential(s.rng, s.by.m.w.plan.sync))
	woken := make(chan struct{})
	s.by.m.whenAwake(func() { close(woken) })
	<-woken
}

// kill ends the node's process between two moments, and leaves the disk as a crash does. With
// power, the whole machine crashes, and what wasn't synced may be lost.
func (n *node) kill(rng *rand.Rand, power bool) {
	if n.end() == nil {
		return
	}
	n.crash(rng, power)
}

func (n *node) crash(rng *rand.Rand, power bool) {
	dying := n.disk.Load()
	if power {
		keeps := []faulty.Keep{
			faulty.KeepNone, faulty.KeepNone, faulty.KeepHalf, faulty.KeepAll, faulty.KeepTorn,
		}
		n.disk.Store(dying.PowerCut(keeps[rng.IntN(len(keeps))], rng))
	} else {
		n.disk.Store(dying.Clone())
	}
	dying.Before(func(faulty.Op) error { return errDead })
	n.w.trace.note(n.name, "killed, power cut: %v", power)
}

// stop ends the node's process in order: its store is closed.
func (n *node) stop() {
	parts := n.look()
	if parts == nil || n.end() == nil {
		return
	}
	<-parts.closed
	n.w.trace.note(n.name, "stopped")
}

// killAt ends the process at the n-th change of its disk from now on.
func (n *node) killAt(ops int, rng *rand.Rand, power bool) {
	n.disk.Load().Before(func(op faulty.Op) error {
		if !op.Changes() {
			return nil
		}
		if ops--; ops > 0 {
			return nil
		}
		if n.end() != nil {
			what, _, _ := strings.Cut(op.Name, "-") // the rest may be random
			n.w.trace.note(n.name, "dies before %s of %s", op.Kind, what)
			n.crash(rng, power)
		}
		return errDead
	})
}

// wipe gives the node, which is down, an empty disk.
func (n *node) wipe() {
	n.disk.Store(faulty.New())
	n.disks.Add(1)
	n.w.trace.note(n.name, "gets an empty disk")
}
