package simulation

import (
	"context"
	"math"
	"net/http"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/oracle"
)

// A scenario is a fault that lasts until statusRun.mend ends it, or the operator follows the advice.
type scenario struct {
	name      string
	play      func(*statusRun)
	nodes     []int // how many the cluster may begin with, if this is the first fault
	fills     bool  // it needs finite disks
	onlyFirst bool  // it has promises of its own, which take a cluster that is well
}

// String returns the scenario's name.
func (c scenario) String() string { return c.name }

var scenarios = []scenario{
	{name: "runaway", play: (*statusRun).runaway, nodes: []int{3, 3, 4}, fills: true},
	{name: "occupied", play: (*statusRun).occupy, nodes: []int{3, 3, 4}, fills: true},
	{name: "eviction", play: (*statusRun).evict, nodes: []int{4}, fills: true, onlyFirst: true},
	{name: "down", play: (*statusRun).takeDown, nodes: []int{3, 4}},
	{name: "join", play: (*statusRun).join, nodes: []int{2, 3}},
	{name: "too-few", play: func(*statusRun) {}, nodes: []int{1, 2}, onlyFirst: true},
	{name: "dead-agent", play: (*statusRun).killAgent, nodes: []int{3}},
	{name: "one-way", play: (*statusRun).cutOneWay, nodes: []int{3, 4}},
	{name: "no-peers", play: (*statusRun).cutFromPeers, nodes: []int{3, 3, 4}},
	{name: "firewall", play: (*statusRun).joinBehindFirewall, nodes: []int{3}, onlyFirst: true},
	{name: "slow-fsync", play: (*statusRun).slowDisks, nodes: []int{3, 3, 4}},
	{name: "clock-behind", play: (*statusRun).clockBehind, nodes: []int{3, 3, 4}},
	{name: "clone", play: (*statusRun).cloneNode, nodes: []int{3}, onlyFirst: true},
	{name: "late-acquire", play: (*statusRun).lateAcquire, nodes: []int{3, 4}, onlyFirst: true},
	{name: "last-replica", play: (*statusRun).lastReplica, nodes: []int{3, 4, 5, 5}, onlyFirst: true},
}

// runaway has a client write new keys until their folder is stopped. Mostly it goes on to fill the disks.
func (s *statusRun) runaway() {
	s.writeJunk(func() bool { return false })
	if s.w.random("whether values grow").IntN(3) > 0 {
		s.growJunk()
	}
	s.onFullDisks()
}

// growJunk lengthens existing values, which a stopped folder allows, until even compaction makes no room for a write.
func (s *statusRun) growJunk() {
	const steps = 512 // that would fill a disk
	keys := s.client.existing(junkFolder)
	isRoundRefused := func() bool {
		s.rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		acked, _ := atOnce(keys[:min(len(keys), len(s.client.slots))], func(k *writtenKey) error {
			return s.client.overwrite(s.gateway, k, int(s.diskSize/steps))
		})
		return acked == 0
	}
	for range 2 * steps {
		if isRoundRefused() {
			s.wait(s.delay())
			if isRoundRefused() {
				return
			}
		}
		linger(s.rng, 10*time.Millisecond, 500*time.Millisecond)
	}
	s.fail("values have grown by more than a disk holds")
}

// writeJunk writes large values until there are enough, or all slots refuse them.
func (s *statusRun) writeJunk(enough func() bool) {
	s.junk = true
	size := int(s.diskSize) / pick(s.rng, 256, 512, 512, 2048)
	for rounds := 0; !enough() && s.client.writeRound(s.gateway, junkFolder, size) > 0; rounds++ {
		if int64(rounds*size) > s.diskSize {
			s.fail("a slot takes more than a disk holds")
			return
		}
		linger(s.rng, 10*time.Millisecond, 500*time.Millisecond)
	}
}

// occupy has another program fill one disk, two, or all.
func (s *statusRun) occupy() {
	nodes := s.running()
	for _, n := range nodes[:min(pick(s.rng, 1, 2, 2, len(nodes)), len(nodes))] {
		s.w.trace.note(n.name, "another program fills its disk")
		n.disk.Load().Occupy(math.MaxInt64)
		s.occupied[n] = true
	}
	s.greedy = s.rng.IntN(3) == 0
	if s.rng.IntN(2) == 0 { // before any node has noticed
		s.client.writeRound(s.gateway, keptFolder, smallValue)
	}
	s.onFullDisks()
}

// onFullDisks does what operators try first: they restart nodes, or add one.
func (s *statusRun) onFullDisks() {
	switch nodes := s.running(); s.rng.IntN(4) {
	case 0:
		for _, n := range nodes[:1+s.rng.IntN(len(nodes))] {
			n.restart(s.rng)
			time.Sleep(maxSkew + time.Second)
		}
	case 1:
		if len(s.occupied) > 0 { // otherwise a new node is a way out, which followAdvice takes
			s.wait(5 * time.Second)
			s.join()
			s.wait(5 * time.Second)
		}
	}
}

// evict fills four disks to some share, and keeps a node away for longer than the eviction delay. Its
// copies may or may not fit on the others.
func (s *statusRun) evict() {
	percent := pick[int64](s.rng, 40, 60, 80, 80)
	s.writeJunk(func() bool {
		free, size := s.w.nodes[0].disk.Load().Space()
		return 100*(size-free) >= percent*size
	})
	s.wait(5 * time.Second)
	if s.client.probe(s.gateway) != nil { // the last round has filled them
		return
	}
	s.w.trace.note("-", "the disks are at %d %%", percent)
	s.impair().kill(s.rng, true)
	s.wait(s.w.plan.rebalance + 20*time.Second)
	s.mustServe("only one node is down, and no client has filled a disk")
}

// takeDown stops a node. Sometimes its machine is lost for good.
func (s *statusRun) takeDown() {
	n := s.impair()
	n.kill(s.rng, s.rng.IntN(2) == 0)
	if s.lost == nil && s.w.plan.first >= replicas && s.rng.IntN(3) == 0 {
		s.w.trace.note(n.name, "is lost for good")
		s.lost = n
	}
}

// join starts a new node, and gives it the time to join.
func (s *statusRun) join() {
	n := s.spare()
	n.start()
	eventually(20*time.Second, func() bool { return s.placed(n) })
}

// killAgent ends the Consul agent of a node. Then mostly a new node joins, which Consul can't tell it of.
func (s *statusRun) killAgent() {
	n := s.impair()
	s.w.trace.note(n.name, "its Consul agent dies")
	s.cut(n.name, "consul", link{cut: true, known: true})
	s.cut("consul", n.name, link{cut: true, known: true})
	if s.rng.IntN(4) > 0 {
		s.wait(3 * time.Second)
		s.join()
	}
}

func (s *statusRun) cut(from, to string, how link) {
	s.w.trace.note(from, "its link to %s: %+v", to, how)
	s.w.net.set(from, to, func(l *link) { *l = how })
}

// anyCut returns one of the ways in which a link stops requests.
func (s *statusRun) anyCut() link {
	return pick(s.rng, link{cut: true}, link{cut: true, known: true}, link{firewall: true})
}

// cutOneWay cuts one direction of the links between a node and the gateway, one node, or all machines.
func (s *statusRun) cutOneWay() {
	n, how, inbound := s.impair(), s.anyCut(), s.rng.IntN(2) == 0
	others := pick(s.rng, []*machine{&s.gateway.machine}, []*machine{&s.running()[0].machine}, s.w.machines())
	for _, m := range others {
		if m.name != n.name && inbound {
			s.cut(m.name, n.name, how)
		} else if m.name != n.name {
			s.cut(n.name, m.name, how)
		}
	}
}

// cutFromPeers has a node miss some writes, and then reach only gateways and Consul.
func (s *statusRun) cutFromPeers() {
	n, how := s.impair(), s.anyCut()
	for _, other := range s.w.nodes {
		if other != n {
			s.cut(n.name, other.name, how)
			s.cut(other.name, n.name, how)
		}
	}
	before, _ := s.w.net.between(s.gateway.name, n.name)
	s.cut(s.gateway.name, n.name, link{cut: true, known: true})
	s.client.writeRound(s.gateway, keptFolder, smallValue)
	s.cut(s.gateway.name, n.name, before)
}

// joinBehindFirewall starts a node that only Consul's check reaches, and waits for its turn as controller.
func (s *statusRun) joinBehindFirewall() {
	n := s.spare()
	s.impaired[n] = true
	for _, m := range s.w.machines() {
		if m.name != n.name {
			s.cut(m.name, n.name, link{firewall: true})
		}
	}
	n.start()
	eventually(5*time.Minute, func() bool { parts := n.look(); return parts == nil || parts.controller.Status().Active })
	if eventually(20*time.Second, func() bool { return s.placed(n) }) {
		s.fail("%s has joined, though no node and no gateway reaches it", n.name)
	}
}

// slowDisks throttles one disk or two: a little, or so that an fsync takes longer than a request may.
func (s *statusRun) slowDisks() {
	d := pick(s.rng, 100*time.Millisecond, 2500*time.Millisecond, 2500*time.Millisecond)
	nodes := s.running()
	for _, n := range nodes[:min(1+s.rng.IntN(2), len(nodes))] {
		s.w.trace.note(n.name, "each fsync takes %v", d)
		n.slowSync.Store(int64(d))
		s.impaired[n] = true
	}
}

// clockBehind restarts a node with a clock that is behind, mostly while another one is down. Sometimes the
// gateway's machine has lost its power, too.
func (s *statusRun) clockBehind() {
	if len(s.running()) > 2 && s.rng.IntN(4) > 0 {
		s.takeDown()
	}
	n, behind := s.impair(), pick(s.rng, 30*time.Second, time.Hour)
	n.kill(s.rng, true)
	s.w.trace.note(n.name, "its clock is behind by %v", behind)
	n.setSkew(-behind)
	n.start()
	if s.rng.IntN(2) == 0 {
		s.gateway.end()
		s.gateway.start()
	}
}

// cloneNode starts a copy of a node's disk at another address, mostly before its Consul agent, and restarts
// a gateway. Then each gateway misses one of the other nodes, so that their quorums overlap only in the node
// that runs twice.
func (s *statusRun) cloneNode() {
	w, nodes := s.w, s.running()
	clone := w.newNode(nodes[0].name)
	clone.disk.Store(nodes[0].disk.Load().Clone())
	clone.port.Store(pick[int64](s.rng, 4000, 6000))
	clone.life = 100 // so that it draws other random numbers than the original
	w.clone.Store(clone)
	w.trace.note(clone.name, "is cloned")
	noAgent := newConsul(w, "no agent")
	noAgent.setDown(true)
	clone.join(pick(s.rng, noAgent, noAgent, w.consul))
	clone.start()
	linger(s.rng, time.Second, 5*time.Second)
	clone.join(w.consul)
	linger(s.rng, time.Second, 5*time.Second)
	restarted := pick(s.rng, w.gateways...)
	restarted.end()
	restarted.start()
	s.wait(s.delay())
	for i, g := range w.gateways {
		s.cut(g.name, nodes[1+i].name, link{cut: true, known: true})
	}
	s.client.writeRound(w.gateways[0], keptFolder, smallValue)
	s.client.readAll(w.gateways[1])
	w.net.heal()
}

// endClone switches the machine of the clone off, if there is one.
func (s *statusRun) endClone() {
	if clone := s.w.clone.Load(); clone != nil {
		clone.end()
		s.w.consul.deregister(cloneEntry)
	}
}

// lateAcquire ends a session while its ?acquire, or a transaction with its lock, waits at a gateway that is
// cut off from the nodes. Meanwhile another session acquires the lock, writes, and releases it.
func (s *statusRun) lateAcquire() {
	w, book := s.w, newRequestBook(s.w)
	stalled, other := w.gateways[0].target(), w.gateways[1].target()
	key := keyInSlot("lock-%d", pick(s.rng, s.client.slots...))
	ended, next := w.consul.createSession(false, 0), w.consul.createSession(false, 0)
	mustSucceed := func(t *target, verb oracle.Verb, session, value string) {
		if r := book.send(t, oracle.Request{Verb: verb, Key: key, Session: session, Value: value}); !acknowledged(r) {
			s.fail("a quorum answers, but %v", r)
		}
	}
	if s.rng.IntN(2) == 0 { // the key exists, and the gateway knows the session
		mustSucceed(stalled, oracle.Acquire, ended, "early")
		mustSucceed(stalled, oracle.Release, ended, "early")
	}
	path, body := "/v1/kv/"+key+"?acquire="+ended, []byte("late")
	if s.rng.IntN(2) == 0 {
		path, body = "/v1/txn", encodeOps(&api.KVTxnOp{Verb: api.KVLock, Key: key, Session: ended, Value: body})
	}
	how := s.anyCut()
	for _, n := range w.nodes {
		s.cut(stalled.by.m.name, n.name, how)
	}
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		answer := w.request(context.Background(), stalled, http.MethodPut, path, body)
		w.trace.note(stalled.by.m.name, "answers %s with %d %s", path, answer.Code, answer.Body.String())
	}()
	time.Sleep(between(s.rng, 100*time.Millisecond, time.Second))
	w.consul.endSessions(ended)
	mustSucceed(other, oracle.Acquire, next, "next")
	mustSucceed(other, oracle.Release, next, "next")
	time.Sleep(between(s.rng, 0, 3*time.Second))
	w.net.heal()
	<-answered
	if r := book.send(other, oracle.Request{Verb: oracle.Read, Key: key}); r.Seen[key].Value != "next" {
		s.fail("an ended session acquires nothing, but after the next holder has written, %v", r)
	}
}
