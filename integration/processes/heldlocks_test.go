//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

// The clients of TestUpgrade that hold locks and commit transactions from before its first step until
// after its last. Unlike its other clients, they keep their keys from one step to the next.

// lockedKeys is enough for every node to store a lock.
const lockedKeys = 20

func lockedKey(i int) string { return fmt.Sprint("leaders/", i) }

// transactedKeys are written by one transaction.
var transactedKeys = []string{"accounts/a", "accounts/b"}

// A lastingClient knows what its keys hold. Only one goroutine uses it at a time.
type lastingClient interface {
	// use makes one round of requests, and checks their answers.
	use(kv *api.KV) error
	// check reads all keys of the client, and compares them with what was acknowledged.
	check(kv *api.KV) error
}

// A lastingLoad runs a lastingClient through some gateways in turn. No request may fail.
type lastingLoad struct {
	rounds atomic.Int64
	cancel context.CancelFunc
	ended  chan struct{}
	err    error // set before ended is closed
}

func (c *Cluster) startLastingLoad(t *testing.T, gateways ...string) *lastingLoad {
	t.Helper()
	var kvs []*api.KV
	for _, name := range gateways {
		kvs = append(kvs, c.keysAt(t, name))
	}
	ctx, cancel := context.WithCancel(t.Context())
	l := &lastingLoad{cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(l.ended)
		for i := 0; l.err == nil && ctx.Err() == nil; i++ {
			l.err = c.lasting.use(kvs[i%len(kvs)])
			l.rounds.Add(1)
			poll.Pause(ctx, changeInterval)
		}
	}()
	t.Cleanup(func() { cancel(); <-l.ended })
	return l
}

// Continue waits until the client has begun and ended a round through each of two gateways.
func (l *lastingLoad) Continue(t *testing.T) {
	t.Helper()
	want := l.rounds.Load() + 3 // one is under way
	load.Eventually(t, patience, "the client of locks and transactions goes on", func() error {
		select {
		case <-l.ended:
			t.Fatal(l.err)
		default:
		}
		if got := l.rounds.Load(); got < want {
			return fmt.Errorf("it has made %d rounds, want %d", got, want)
		}
		return nil
	})
}

// Judge stops the client, and fails the test if it has had an error or a wrong answer.
func (l *lastingLoad) Judge(t *testing.T) {
	t.Helper()
	l.cancel()
	<-l.ended
	if l.err != nil {
		t.Error(l.err)
	}
	t.Logf("%d rounds of locks or transactions", l.rounds.Load())
}

// checkLasting checks the keys of the lasting client, if there is one, through each gateway and node.
func (c *Cluster) checkLasting(t *testing.T) {
	t.Helper()
	if c.lasting == nil {
		return
	}
	for _, name := range slices.Concat(c.Gateways(), c.Nodes()) {
		if err := c.lasting.check(c.keysAt(t, name)); err != nil {
			t.Errorf("at %s: %v", name, err)
		}
	}
}

// A transactor is a lastingClient that replaces all of transactedKeys in one transaction.
type transactor struct{ value string }

func (a *transactor) use(kv *api.KV) error { return a.replace(kv) }

// replace commits the next transaction, which begins with the operations in fence.
func (a *transactor) replace(kv *api.KV, fence ...*api.KVTxnOp) error {
	value := time.Now().Format(time.RFC3339Nano)
	ops := api.KVTxnOps(fence)
	for _, key := range transactedKeys {
		ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)})
	}
	if a.value != "" {
		if err := a.check(kv); err != nil {
			return err
		}
	}
	if ok, response, _, err := kv.Txn(ops, nil); !ok || err != nil {
		return fmt.Errorf("a transaction of two keys: %+v, %v", response, err)
	}
	a.value = value
	return nil
}

func (a *transactor) check(kv *api.KV) error {
	for _, key := range transactedKeys {
		if pair, _, err := kv.Get(key, nil); pair == nil || string(pair.Value) != a.value {
			return fmt.Errorf("%s is %+v, %v, want %q", key, pair, err, a.value)
		}
	}
	return nil
}

// heldLocks is a lastingClient that holds lockedKeys, and fences its transactions with them, while
// another session tries to take them.
type heldLocks struct {
	locks  []api.KVPair // each with the Value, Session and LockIndex that it must have
	rival  string       // a live session that never gets a lock
	fenced transactor
	rounds int
}

// holdLocks acquires the locks for one session, but the last one for a session of its own.
func (c *Cluster) holdLocks(t *testing.T) *heldLocks {
	t.Helper()
	h := &heldLocks{rival: c.lastingSession(t)}
	kv, session := c.keysAt(t, "g1"), c.lastingSession(t)
	for i := range lockedKeys {
		if i == lockedKeys-1 {
			session = c.lastingSession(t)
		}
		pair := api.KVPair{Key: lockedKey(i), Value: []byte(lockedKey(i)), Session: session, LockIndex: 1}
		awaitLock(t, kv, pair)
		h.locks = append(h.locks, pair)
	}
	if err := h.fenced.replace(kv); err != nil {
		t.Fatal(err)
	}
	return h
}

func awaitLock(t *testing.T, kv *api.KV, pair api.KVPair) {
	t.Helper()
	load.Eventually(t, patience, pair.Key+" is acquired", func() error {
		if held, _, err := kv.Acquire(&pair, nil); !held {
			return fmt.Errorf("?acquire: false, %v", err)
		}
		return nil
	})
}

// use takes the locks in turn. It writes only every third one, so that the rest keep the records
// that the released version stored. With every second one, the same gateway would get all writes.
func (h *heldLocks) use(kv *api.KV) error {
	n := h.rounds % len(h.locks)
	h.rounds++
	lock := &h.locks[n]
	if err := h.checkLock(kv, *lock); err != nil || n%3 != 1 {
		return err
	}
	lock.Value = fmt.Append(nil, "round ", h.rounds)
	if held, _, err := kv.Acquire(lock, nil); !held {
		return fmt.Errorf("?acquire of %s by its holder: false, %v", lock.Key, err)
	}
	ok, _, _, err := kv.Txn(api.KVTxnOps{
		{Verb: api.KVCheckSession, Key: lock.Key, Session: h.rival},
		{Verb: api.KVSet, Key: transactedKeys[0], Value: []byte("the rival's")},
	}, nil)
	if ok || err != nil {
		return fmt.Errorf("a write that %s fences for another session: %v, %v, want 409", lock.Key, ok, err)
	}
	return h.fenced.replace(kv, &api.KVTxnOp{Verb: api.KVCheckSession, Key: lock.Key, Session: lock.Session})
}

func (h *heldLocks) check(kv *api.KV) error {
	for _, lock := range h.locks {
		if err := h.checkLock(kv, lock); err != nil {
			return err
		}
	}
	return h.fenced.check(kv)
}

// checkLock expects that the rival can't acquire a lock, and that it is unchanged afterwards.
func (h *heldLocks) checkLock(kv *api.KV, want api.KVPair) error {
	attempt := &api.KVPair{Key: want.Key, Value: []byte("the rival's"), Session: h.rival}
	if held, _, err := kv.Acquire(attempt, nil); held || err != nil {
		return fmt.Errorf("?acquire of %s by a second session: %v, %v, want false", want.Key, held, err)
	}
	got, _, err := kv.Get(want.Key, nil)
	if got == nil || string(got.Value) != string(want.Value) || got.Session != want.Session ||
		got.LockIndex != want.LockIndex {
		return fmt.Errorf("%s is %+v, %v, want %+v", want.Key, got, err, want)
	}
	return nil
}

// handOver ends the session of the last lock. Nodes must free that lock, whichever version stored it,
// and a new session then holds it.
func (h *heldLocks) handOver(t *testing.T, c *Cluster) {
	t.Helper()
	kv, lock := c.keysAt(t, "g1"), &h.locks[len(h.locks)-1]
	if _, err := c.Consul.Client.Session().Destroy(lock.Session, nil); err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "nodes free "+lock.Key, func() error {
		if got, _, err := kv.Get(lock.Key, nil); got == nil || got.Session != "" ||
			string(got.Value) != string(lock.Value) {
			return fmt.Errorf("it is %+v, %v", got, err)
		}
		return nil
	})
	lock.Session = c.lastingSession(t)
	lock.LockIndex++
	awaitLock(t, kv, *lock) // after the lock delay
}
