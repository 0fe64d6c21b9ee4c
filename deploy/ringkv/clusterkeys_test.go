package main

import (
	"fmt"
	"net/http"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/asof"
)

// outwaitSkew sleeps until a new cluster answers questions about the past, which begins asof.Skew after its start.
func (c testCluster) outwaitSkew() { time.Sleep(asof.Skew) }

// timeArgument returns the present time, as -to and -since take it.
func timeArgument() string { return time.Now().Format(time.RFC3339Nano) }

// sendToGateway sends a request to g1, wants the status 200, and returns the body.
func (c testCluster) sendToGateway(method, path, body string) string {
	c.t.Helper()
	r := c.Client.Do(c.t.Context(), method, c.Address(c.t, "g1"), path, &body)
	if r.Status != http.StatusOK {
		c.t.Errorf("%s %s = %v", method, path, r)
	}
	return r.Text
}

// gatewayKeys is Consul's Go client at g1.
type gatewayKeys struct {
	*api.KV
	c testCluster
}

func (c testCluster) gatewayKeys() gatewayKeys {
	return gatewayKeys{c.ConsulClient(c.t, c.Address(c.t, "g1")).KV(), c}
}

func (kv gatewayKeys) put(key, value string) {
	kv.c.t.Helper()
	if _, err := kv.Put(&api.KVPair{Key: key, Value: []byte(value)}, nil); err != nil {
		kv.c.t.Fatalf("put %s: %v", key, err)
	}
}

// expect wants a key to have a value, or to be absent if want is empty.
func (kv gatewayKeys) expect(key, want string) {
	kv.c.t.Helper()
	pair, _, err := kv.Get(key, nil)
	if err != nil || (pair == nil) != (want == "") || pair != nil && string(pair.Value) != want {
		kv.c.t.Errorf("%s is %.200s (%v), want %.50q", key, fmt.Sprint(pair), err, want)
	}
}

// acquire locks a key with a new session, which has no checks and the shortest lock delay.
func (kv gatewayKeys) acquire(key, value, behavior string) (session string) {
	c := kv.c
	c.t.Helper()
	session, _, err := c.ConsulClient(c.t, c.Address(c.t, "g1")).Session().CreateNoChecks(
		&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	if ok, _, err := kv.Acquire(&api.KVPair{Key: key, Value: []byte(value), Session: session}, nil); !ok {
		c.t.Fatalf("the lock of %s is refused (%v)", key, err)
	}
	return session
}

// setAll gives keys a value in one transaction.
func (kv gatewayKeys) setAll(value string, keys ...string) {
	kv.c.t.Helper()
	var ops api.KVTxnOps
	for _, key := range keys {
		ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)})
	}
	if ok, response, _, err := kv.Txn(ops, nil); !ok {
		kv.c.t.Errorf("the transaction on %s has failed: %+v (%v)", keys[0], response, err)
	}
}
