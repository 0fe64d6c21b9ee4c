package clitest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/inprocess"
)

// OutwaitSkew sleeps until a new cluster answers questions about the past, which begins asof.Skew after its start.
func (c Cluster) OutwaitSkew() { time.Sleep(asof.Skew) }

// TimeArgument returns the present time, as -to and -since take it.
func TimeArgument() string { return time.Now().Format(time.RFC3339Nano) }

// SendToGateway sends a request to g1, wants the status 200, and returns the body.
func (c Cluster) SendToGateway(method, path, body string) string {
	c.T.Helper()
	r := c.Client.Do(c.T.Context(), method, c.Address(c.T, "g1"), path, &body)
	if r.Status != http.StatusOK {
		c.T.Errorf("%s %s = %v", method, path, r)
	}
	return r.Text
}

// gatewayKeys is Consul's Go client at g1.
type gatewayKeys struct {
	*api.KV
	c Cluster
}

func (c Cluster) GatewayKeys() gatewayKeys {
	return gatewayKeys{c.ConsulClient(c.T, c.Address(c.T, "g1")).KV(), c}
}

func (kv gatewayKeys) Store(key, value string) {
	kv.c.T.Helper()
	if _, err := kv.Put(&api.KVPair{Key: key, Value: []byte(value)}, nil); err != nil {
		kv.c.T.Fatalf("put %s: %v", key, err)
	}
}

// Expect wants a key to have a value, or to be absent if want is empty.
func (kv gatewayKeys) Expect(key, want string) {
	kv.c.T.Helper()
	pair, _, err := kv.Get(key, nil)
	if err != nil || (pair == nil) != (want == "") || (pair != nil && string(pair.Value) != want) {
		kv.c.T.Errorf("%s is %.200s (%v), want %.50q", key, fmt.Sprint(pair), err, want)
	}
}

// Lock locks a key with a new session, which has no checks and the shortest lock delay.
func (kv gatewayKeys) Lock(key, value, behavior string) (session string) {
	c := kv.c
	c.T.Helper()
	session, _, err := c.ConsulClient(c.T, c.Address(c.T, "g1")).Session().CreateNoChecks(
		&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
	if err != nil {
		c.T.Fatal(err)
	}
	if ok, _, err := kv.Acquire(&api.KVPair{Key: key, Value: []byte(value), Session: session}, nil); !ok {
		c.T.Fatalf("the lock of %s is refused (%v)", key, err)
	}
	return session
}

// SetAll gives keys a value in one transaction.
func (kv gatewayKeys) SetAll(value string, keys ...string) {
	kv.c.T.Helper()
	var ops api.KVTxnOps
	for _, key := range keys {
		ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)})
	}
	if ok, response, _, err := kv.Txn(ops, nil); !ok {
		kv.c.T.Errorf("the transaction on %s has failed: %+v (%v)", keys[0], response, err)
	}
}

// StoreInConsul writes keys of a folder that isn't adopted.
func (c Cluster) StoreInConsul(keys inprocess.Keys) {
	for key, value := range keys {
		c.Put("/v1/kv/"+key, "", []byte(value))
	}
}

// An entry is what clients see of a key, besides its version.
type entry struct {
	Key        string
	Flags      uint64
	Value      []byte
	ExpireTime string
	Type       string
}

func (c Cluster) Entries() (all []entry) {
	t := c.T
	t.Helper()
	resp, err := c.HTTP.Get("http://" + c.Addr + "/v1/kv/?recurse")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(&all); err != nil {
		t.Fatal(err)
	}
	for i, e := range all {
		if len(e.Key) < 100 { // the others have none
			resp, err := c.HTTP.Head("http://" + c.Addr + "/kv/" + EscapeKey(e.Key) + "?raw")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			all[i].Type = resp.Header.Get("Content-Type")
		}
	}
	return all
}

// EscapeKey writes each byte of a key as %41.
func EscapeKey(key string) string {
	return strings.ReplaceAll(fmt.Sprintf("% x", " "+key), " ", "%")[2:]
}
