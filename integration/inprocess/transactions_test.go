package inprocess_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const (
	accounts = 12
	balance  = 100
)

// Clients transfer between accounts by /v1/txn, while gateways and nodes are killed or isolated and a node
// joins. Every way to read the accounts shows the same sum.
func TestTransfersKeepTheSum(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Gateways: 3}, func(t *testing.T, c *inprocess.Cluster) {
		b := openBank(t, c)
		b.await(t, "without faults")
		if failure := b.failure.Load(); failure != nil {
			t.Errorf("contention alone has made a request fail: %s", *failure)
		}
		reconnect := c.Isolate(t, "g2")
		b.await(t, "with an isolated gateway")
		reconnect()
		c.Kill(t, "g3", "n2")
		b.await(t, "with a gateway and a node killed")
		c.Start(t, "n2")
		c.Start(t, "g3")
		c.Start(t, "n4")
		c.WaitRing(t, c.Nodes()...)
		b.await(t, "while a node joins")
		reconnect = c.Isolate(t, "n1")
		b.await(t, "with an isolated node")
		reconnect()
		b.await(t, "afterwards")
	})
}

// No node has stored an intent yet, so nothing but Consul tells that all gateways know transactions.
func TestTheFirstTransactionWorksWhileConsulHangs(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		c.Isolate(t, "consul")
		ok, _, _, err := c.ConsulClient(t, c.Address(t, "g1")).Txn().Txn(api.TxnOps{
			{KV: &api.KVTxnOp{Verb: api.KVSet, Key: "first/a", Value: []byte("1")}},
			{KV: &api.KVTxnOp{Verb: api.KVSet, Key: "first/b", Value: []byte("2")}},
		}, &api.QueryOptions{Datacenter: "dc1"})
		if !ok {
			t.Fatalf("the transaction isn't committed: %v", err)
		}
		c.ExpectKeys(t, "g1", "first/", inprocess.Keys{"first/a": "1", "first/b": "2"})
	})
}

// A bank has clients that transfer between accounts, and auditors that add them up.
type bank struct {
	t       *testing.T
	done    map[string]*atomic.Int64 // successful requests, by kind
	failure atomic.Pointer[string]   // the first error
}

func openBank(t *testing.T, c *inprocess.Cluster) *bank {
	b := &bank{t: t, done: map[string]*atomic.Int64{}}
	first := c.ConsulClient(t, c.Address(t, "g1"))
	var ops api.TxnOps
	for i := range accounts {
		ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: account(i),
			Value: []byte(strconv.Itoa(balance))}})
	}
	if ok, _, _, err := first.Txn().Txn(ops, nil); !ok {
		t.Fatalf("the accounts aren't opened: %v", err)
	}
	opened := time.Now()
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	t.Cleanup(func() { stop(); clients.Wait() })
	for _, kind := range []string{"transfer", "?recurse", "get-tree", "watch", "/at/"} {
		b.done[kind] = new(atomic.Int64)
	}
	repeat := func(kind string, pause time.Duration, do func(*api.QueryOptions) error) {
		clients.Go(func() {
			for ctx.Err() == nil {
				err := do(new(api.QueryOptions).WithContext(ctx))
				if err == nil {
					b.done[kind].Add(1)
				} else if ctx.Err() == nil && err != errLostRace {
					b.failure.CompareAndSwap(nil, new(kind+": "+err.Error()))
				}
				poll.Pause(ctx, pause)
			}
		})
	}
	for _, gateway := range c.Gateways() {
		client := c.ConsulClient(t, c.Address(t, gateway))
		for range 2 {
			repeat("transfer", 2*time.Millisecond, func(q *api.QueryOptions) error { return transfer(client, q) })
		}
	}
	repeat("?recurse", 20*time.Millisecond, func(q *api.QueryOptions) error {
		pairs, _, err := first.KV().List("bank/", q)
		return b.audit("?recurse", pairs, err)
	})
	repeat("get-tree", 20*time.Millisecond, func(q *api.QueryOptions) error {
		_, result, _, err := first.Txn().Txn(api.TxnOps{{KV: &api.KVTxnOp{Verb: api.KVGetTree, Key: "bank/"}}}, q)
		var pairs api.KVPairs
		for i := 0; err == nil && i < len(result.Results); i++ {
			pairs = append(pairs, result.Results[i].KV)
		}
		return b.audit("get-tree", pairs, err)
	})
	var index uint64
	repeat("watch", 0, func(q *api.QueryOptions) error {
		q.WaitIndex = index
		pairs, meta, err := first.KV().List("bank/", q)
		if err == nil {
			index = meta.LastIndex
		}
		return b.audit("a watch", pairs, err)
	})
	gateway := c.Address(t, "g1")
	repeat("/at/", 20*time.Millisecond, func(*api.QueryOptions) error {
		age := rand.N(time.Since(opened)+1) >> rand.N(12) // most of them are recent
		at := "/at/" + time.Now().Add(-age).UTC().Format(time.RFC3339Nano)
		var pairs api.KVPairs
		err := c.Client.Ask(t, gateway, at+"/v1/kv/bank/?recurse", &pairs)
		return b.audit(at, pairs, err)
	})
	return b
}

func account(i int) string { return fmt.Sprint("bank/", i) }

var errLostRace = errors.New("another transfer came first")

func transfer(client *api.Client, q *api.QueryOptions) error {
	var ops api.TxnOps
	for i, n := range rand.Perm(accounts)[:2] {
		pair, _, err := client.KV().Get(account(n), q)
		if err != nil || pair == nil {
			return fmt.Errorf("read %s: %v, %v", account(n), pair, err)
		}
		held, _ := strconv.Atoi(string(pair.Value))
		ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVCAS, Key: pair.Key, Index: pair.ModifyIndex,
			Value: []byte(strconv.Itoa(held + 2*i - 1))}})
	}
	ok, _, _, err := client.Txn().Txn(ops, q)
	if err == nil && !ok {
		return errLostRace
	}
	return err
}

func (b *bank) audit(how string, pairs api.KVPairs, err error) error {
	sum := 0
	for _, pair := range pairs {
		held, _ := strconv.Atoi(string(pair.Value))
		sum += held
	}
	if err == nil && (len(pairs) != accounts || sum != accounts*balance) {
		b.t.Errorf("%s shows %d accounts with %d, want %d with %d", how, len(pairs), sum, accounts, accounts*balance)
	}
	return err
}

// await returns once each kind of request has succeeded some more times.
func (b *bank) await(t *testing.T, when string) {
	t.Helper()
	for kind, done := range b.done {
		want := done.Load() + 3
		if kind == "transfer" {
			want += 100
		}
		load.Eventually(t, time.Minute, kind+" succeeds "+when, func() error {
			if done.Load() < want {
				return fmt.Errorf("%d are missing; the first error was %q", want-done.Load(),
					*cmp.Or(b.failure.Load(), new("")))
			}
			return nil
		})
	}
}
