package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/oracle"
)

// This file has the clients that a slip adds. They delete nothing, and no two writes have the same value.

const (
	slipFolder = "slip/" // prefix of all their keys
	slipValue  = "slip"  // prefix of all their values
)

// slipKeys are their keys, by what is done with them.
type slipKeys struct {
	stored     []string // written once, before the slip; one in each slot
	held       []string // locked before the slip, by sessions that no client ends during it
	plain      []string // written without a condition, so no lock or transaction touches them
	swapped    []string // written with and without ?cas
	locked     []string // acquired again and again
	transacted []string // written in pairs, by transactions
}

func newSlipKeys(slots []int) slipKeys {
	named := func(name string, count int) (keys []string) {
		for i, slot := range slots[:count] {
			keys = append(keys, keyInSlot(fmt.Sprint(slipFolder, name, i, "-%d"), slot))
		}
		return keys
	}
	return slipKeys{stored: named("stored", len(slots)), held: named("held", 6), plain: named("plain", 4),
		swapped: named("swapped", 2), locked: named("locked", 6), transacted: named("transacted", 4)}
}

// lasting returns the keys that the end of no session deletes.
func (k *slipKeys) lasting() []string {
	return slices.Concat(k.stored, k.plain, k.swapped, k.locked, k.transacted)
}

// slipSessions are their sessions.
type slipSessions struct {
	holders []string // of slipKeys.held: the end of the first releases its keys, that of the second deletes them
	rival   string   // tries to acquire the same keys
	locker  string   // of slipKeys.locked
}

// fill creates the sessions, stores the keys and acquires the locks that have to outlast the slip.
func (s *slipRun) fill(rng *rand.Rand) {
	c := s.w.consul
	s.sessions = slipSessions{holders: []string{c.createSession(false, 0), c.createSession(true, 0)},
		rival: c.createSession(false, 0), locker: c.createSession(false, 0)}
	insist := func(send func() oracle.Request) {
		var r oracle.Request
		if !eventually(time.Minute, func() bool { r = send(); return acknowledged(r) }) {
			s.w.fail("all is well, but %v", r)
		}
	}
	for _, key := range s.keys.stored {
		insist(func() oracle.Request { return s.set(s.anyGateway(rng), key) })
	}
	for i, key := range s.keys.held {
		insist(func() oracle.Request { return s.acquire(s.anyGateway(rng), key, s.sessions.holders[i%2]) })
	}
}

// use writes, reads and lists until ctx is done, and tries to take locks from their holders. It slows
// down if the slip lasts long.
func (s *slipRun) use(ctx context.Context) {
	rng := s.w.random("slip user")
	for pace := 500 * time.Millisecond; sleep(ctx, exponential(rng, pace)) == nil; pace += pace / 32 {
		t := s.anyGateway(rng)
		switch rng.IntN(5) {
		case 0:
			s.book.send(t, oracle.Request{Verb: oracle.List, Key: slipFolder})
		case 1:
			s.acquire(t, pick(rng, s.keys.held...), s.sessions.rival)
		case 2:
			s.set(t, pick(rng, s.keys.plain...))
		case 3:
			s.read(t, pick(rng, s.keys.stored...))
		default:
			s.w.stir()
		}
	}
}

// anyGateway returns nil if the gateway that it chooses can't be used.
func (s *slipRun) anyGateway(rng *rand.Rand) *target { return pick(rng, s.w.gateways...).target() }

func (s *slipRun) newValue() string { return fmt.Sprint(slipValue, s.w.serial()) }

func (s *slipRun) read(t *target, key string) oracle.Request {
	return s.book.send(t, oracle.Request{Verb: oracle.Read, Key: key})
}

func (s *slipRun) set(t *target, key string, conditions ...oracle.Condition) oracle.Request {
	return s.book.send(t, oracle.Request{Verb: oracle.Set, Key: key, Value: s.newValue(), If: conditions})
}

// put writes through /kv/. Any error counts as unknown.
func (s *slipRun) put(t *target, key string) {
	if t == nil {
		return
	}
	r := oracle.Request{Verb: oracle.Set, Key: key, Value: s.newValue(), Call: s.w.history.Now()}
	answer := s.w.request(context.Background(), t, http.MethodPut, "/kv/"+key, []byte(r.Value))
	if r.Return = s.w.history.Now(); answer != nil && answer.Code == http.StatusOK {
		r.Outcome = oracle.OK
	}
	s.w.trace.note(t.by.m.name, "through /kv/: %v", r)
	s.book.add(r)
}

func (s *slipRun) acquire(t *target, key, session string) oracle.Request {
	return s.book.send(t, oracle.Request{Verb: oracle.Acquire, Key: key, Value: s.newValue(), Session: session})
}

// lock acquires some lock, and returns its key.
func (s *slipRun) lock(rng *rand.Rand, t *target) string {
	key := pick(rng, s.keys.locked...)
	s.acquire(t, key, s.sessions.locker)
	return key
}

// transact writes two keys in one transaction. The book gets a request for each.
func (s *slipRun) transact(rng *rand.Rand, t *target) {
	var writes []oracle.Request
	var ops api.TxnOps
	for _, i := range rng.Perm(len(s.keys.transacted))[:2] {
		r := oracle.Request{Verb: oracle.Set, Key: s.keys.transacted[i], Value: s.newValue(),
			Call: s.w.history.Now()}
		writes = append(writes, r)
		ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: r.Key, Value: []byte(r.Value)}})
	}
	body, _ := json.Marshal(ops) // never fails for this type
	answer := s.w.request(context.Background(), t, http.MethodPut, "/v1/txn", body)
	for _, r := range writes {
		if r.Return = s.w.history.Now(); answer != nil {
			s.book.decode(&r, answer)
		}
		s.w.trace.note("-", "in a transaction: %v", r)
		s.book.add(r)
	}
}
