package simulation

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"ringkv/hashring/placement"
)

// A staleRun takes the quorum from a slot, and judges the answers to ?stale. Each is an error, or
//
//   - has every write that was acknowledged longer ago than X-Consul-LastContact says,
//   - has every write that its last replica has missed while the gateway saw it fail its checks, and
//   - has all three headers of a stale answer, or none.
//
// After a restart of the last replica or of the gateway, a list must be an error. Without any mishap, it must not.
type staleRun struct {
	*statusRun
	writer  *gateway // the gateway that isn't judged
	last    *node    // the replica of the slot that is left
	dead    []*node
	deleted map[*writtenKey]time.Time // when the deletion was acknowledged
	missed  map[*writtenKey]bool      // written or deleted while last was seen to be away

	mustAnswer, mustFail bool
}

// mishaps are the ways into the outage. Each kills the nodes in staleRun.dead.
var mishaps = []func(*staleRun){
	(*staleRun).noMishap, (*staleRun).missWhileAway, (*staleRun).missUnnoticed, (*staleRun).loseAllReplicas,
	(*staleRun).restartLast, (*staleRun).restartGateway,
}

// lastReplica plays an outage, reads with ?stale before and after a possible eviction, and ends the outage.
func (s *statusRun) lastReplica() {
	w := s.w
	r := &staleRun{statusRun: s, writer: w.gateways[1-slices.Index(w.gateways, s.gateway)],
		deleted: map[*writtenKey]time.Time{}, missed: map[*writtenKey]bool{}}
	doc, _ := w.consul.stored()
	for _, identity := range w.replicaSet(doc, pick(s.rng, s.client.slots...)).Nodes {
		r.dead = append(r.dead, w.node(placement.NodeID(identity)))
	}
	i := s.rng.IntN(len(r.dead))
	r.last = r.dead[i]
	r.dead = slices.Delete(r.dead, i, i+1)
	r.change()
	time.Sleep(s.delay())
	mishaps[w.seed%uint64(len(mishaps))](r) // so that any few seeds in a row have them all
	for range 2 {
		r.judgeList()
		for _, k := range s.client.keys[len(s.client.keys)-len(s.client.slots):] {
			r.judgeKey(k)
		}
		time.Sleep(w.plan.rebalance + s.delay())
	}
	w.net.heal()
	for _, n := range r.dead {
		n.start()
	}
	w.converge(false)
	r.mustAnswer, r.mustFail = true, false
	if stale := r.judgeList(); stale {
		s.fail("all nodes are back, but ?stale is still answered from the last replica")
	}
}

// change writes a new key in each slot, and deletes some older ones. It returns all these keys.
func (r *staleRun) change() (changed []*writtenKey) {
	older := len(r.client.keys)
	r.client.writeRound(r.writer, keptFolder, smallValue)
	for _, k := range r.client.keys[:older] {
		if k.acked.IsZero() || r.rng.IntN(4) > 0 {
			continue
		}
		k.acked = time.Time{}
		if _, _, err := r.client.send(r.writer, http.MethodDelete, "/kv/"+k.name, ""); err == nil {
			k.absent, r.deleted[k], changed = true, time.Now(), append(changed, k)
		}
	}
	return append(changed, r.client.keys[older:]...)
}

func (r *staleRun) kill() {
	linger(r.rng, time.Millisecond, 100*time.Millisecond)
	for _, n := range r.dead {
		n.kill(r.rng, r.rng.IntN(2) == 0)
	}
}

// cutLast cuts the last replica off from all other nodes, and from some gateways.
func (r *staleRun) cutLast(gateways ...*gateway) {
	var others []string
	for _, n := range r.w.nodes {
		others = append(others, n.name)
	}
	for _, g := range gateways {
		others = append(others, g.name)
	}
	for _, other := range others {
		if other != r.last.name {
			r.cut(r.last.name, other, link{cut: true, known: true})
			r.cut(other, r.last.name, link{cut: true, known: true})
		}
	}
}

func (r *staleRun) noMishap() {
	r.change()
	r.kill()
	r.mustAnswer = true
}

// missWhileAway has the last replica return when the others have died.
func (r *staleRun) missWhileAway() {
	r.cutLast(r.w.gateways...)
	isLast := func(n placement.RingNode) bool { return n.ID == r.last.name }
	noticed := func() bool {
		_ = r.client.list(r.gateway, keptFolder) // an idle gateway may take over a minute to probe the node
		return slices.ContainsFunc(r.gateway.source.View().Down(), isLast)
	}
	if !eventually(15*time.Second, noticed) {
		r.fail("%s doesn't notice that %s is cut off", r.gateway.name, r.last.name)
	}
	for _, k := range r.change() {
		r.missed[k] = true
	}
	r.kill()
	r.w.net.heal()
	time.Sleep(r.delay())
}

// missUnnoticed has the last replica look well to the judged gateway, while it misses writes for some rounds.
func (r *staleRun) missUnnoticed() {
	r.cutLast(r.writer)
	r.change()
	time.Sleep(r.delay())
	r.kill()
}

func (r *staleRun) loseAllReplicas() {
	r.dead, r.mustFail = append(r.dead, r.last), true
	r.kill()
}

func (r *staleRun) restartLast() {
	r.kill()
	r.last.restart(r.rng)
	time.Sleep(r.delay())
	r.mustFail = true
}

func (r *staleRun) restartGateway() {
	r.kill()
	time.Sleep(time.Second)
	r.gateway.end()
	r.gateway.start()
	time.Sleep(r.delay())
	r.mustFail = true
}

// A staleAnswer is what a read with ?stale has found.
type staleAnswer struct {
	values map[string]string
	stale  bool
	asOf   time.Time // the answer claims to have all writes that were acknowledged earlier
}

// read returns nil for an error.
func (r *staleRun) read(path string) *staleAnswer {
	a := &staleAnswer{values: map[string]string{}, asOf: time.Now()}
	got := r.w.request(context.Background(), r.gateway.target(), http.MethodGet, path, nil)
	if got == nil || (got.Code != http.StatusOK && got.Code != http.StatusNotFound) {
		if r.mustAnswer {
			r.fail("every slot has a replica that was well throughout, but %s gets %v", path, got)
		}
		return nil
	}
	h := got.Header()
	age, _ := strconv.Atoi(h.Get("X-Consul-LastContact"))
	if a.stale = h.Get("Ringkv-Stale") == "true"; a.stale {
		a.asOf = time.Now().Add(-time.Duration(age) * time.Millisecond)
	}
	if a.stale != (h.Get("X-Consul-KnownLeader") == "false") || a.stale != (age > 0) {
		r.fail("the headers of %s contradict each other: %v", path, h)
	}
	var entries []struct {
		Key   string
		Value []byte
	}
	if err := json.Unmarshal(got.Body.Bytes(), &entries); err != nil && got.Code == http.StatusOK {
		r.fail("%s gets %s: %v", path, got.Body, err)
	}
	for _, e := range entries {
		a.values[e.Key] = string(e.Value)
	}
	r.w.trace.note(r.gateway.name, "answers %s with %d keys, as of %d ms ago", path, len(entries), age)
	return a
}

func (r *staleRun) judgeList() (stale bool) {
	a := r.read("/v1/kv/" + keptFolder + "?recurse&stale")
	if a == nil {
		return false
	}
	if r.mustFail {
		r.fail("a slot has no replica that may stand in, but a list with ?stale has %d keys", len(a.values))
	}
	for _, k := range r.client.keys {
		r.compare(k, a)
	}
	return a.stale
}

func (r *staleRun) judgeKey(k *writtenKey) {
	if a := r.read("/v1/kv/" + k.name + "?stale"); a != nil {
		r.compare(k, a)
	}
}

func (r *staleRun) compare(k *writtenKey, a *staleAnswer) {
	value, found := a.values[k.name]
	lacked := k.acked // when the write was acknowledged that the answer lacks, if there is one
	if found {
		lacked = r.deleted[k]
	}
	switch {
	case r.w.failed(): // one key says it all
	case found && value != k.value:
		r.fail("?stale reads %.40q from %s, which was never written there", value, k.name)
	case lacked.IsZero():
	case lacked.Before(a.asOf):
		r.fail("?stale lacks a write of %s from %v ago, and claims to be %v old", k.name, time.Since(lacked),
			time.Since(a.asOf))
	case r.missed[k]:
		r.fail("?stale lacks a write of %s that %s has missed while it was away", k.name, r.last.name)
	}
}
