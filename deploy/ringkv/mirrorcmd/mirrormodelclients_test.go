package mirrorcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
)

// This file has the clients of the source, which tell the model what they do.

// modelSkew is how far the clock of one writer is behind, and that of another ahead. It is just within -max-clock-skew.
const modelSkew = record.DefaultMaxSkew - 200*time.Millisecond

// A modelClient reads and writes single keys. The empty value stands for a deleted key.
type modelClient interface {
	get(key string) (value, version string, ok bool)
	put(key, value string) writeOutcome
	putIf(key, value, version string) writeOutcome
}

// A gatewayClient uses a gateway's HTTP API.
type gatewayClient struct {
	*load.Client
	addr string
}

func outcomeOfReply(r load.Reply) writeOutcome {
	switch {
	case r.Status == http.StatusOK:
		return outcomeCommitted
	case r.Status == http.StatusPreconditionFailed, r.Outcome == "none":
		return outcomeNone
	}
	return outcomeUnknown
}

func (c gatewayClient) get(key string) (value, version string, ok bool) {
	r := c.Get(context.Background(), c.addr, key)
	return r.Value, r.Version, r.Status == http.StatusOK || r.Status == http.StatusNotFound
}

func (c gatewayClient) put(key, value string) writeOutcome {
	if value == "" {
		return outcomeOfReply(c.Delete(context.Background(), c.addr, key))
	}
	return outcomeOfReply(c.Put(context.Background(), c.addr, key, value))
}

func (c gatewayClient) putIf(key, value, version string) writeOutcome {
	return outcomeOfReply(c.PutIf(context.Background(), c.addr, key, value, version))
}

func (c gatewayClient) transact(values map[string]string) writeOutcome {
	type operation struct {
		Verb, Key string
		Value     []byte `json:",omitempty"`
	}
	var operations []map[string]operation
	for key, value := range values {
		verb := "set"
		if value == "" {
			verb = "delete"
		}
		operations = append(operations, map[string]operation{"KV": {verb, key, []byte(value)}})
	}
	body, _ := json.Marshal(operations) // can't fail
	return outcomeOfReply(c.Do(context.Background(), http.MethodPut, c.addr, "/v1/txn", new(string(body))))
}

// A skewedClient stands for a gateway with a wrong clock.
type skewedClient struct{ *coordinator.Coordinator }

func outcomeOfError(err error) writeOutcome {
	switch {
	case err == nil:
		return outcomeCommitted
	case errors.Is(err, coordinator.ErrPreconditionFailed):
		return outcomeNone
	}
	return outcomeUnknown
}

func versionOfValue(rec record.Record) string {
	if !rec.Exists() {
		return ""
	}
	return rec.Known().String()
}

func (c skewedClient) get(key string) (value, version string, ok bool) {
	rec, err := c.Get(context.Background(), key, coordinator.ReadOptions{})
	return string(rec.Value), versionOfValue(rec), err == nil
}

func (c skewedClient) put(key, value string) writeOutcome {
	if value == "" {
		_, _, err := c.Delete(context.Background(), key)
		return outcomeOfError(err)
	}
	_, err := c.Put(context.Background(), record.Record{Key: key, Value: []byte(value)})
	return outcomeOfError(err)
}

func (c skewedClient) putIf(key, value, version string) writeOutcome {
	_, err := c.PutIf(context.Background(), record.Record{Key: key, Value: []byte(value)},
		func(present record.Record) bool { return versionOfValue(present) == version })
	return outcomeOfError(err)
}

func (m *mirrorModel) put(c modelClient, key, value string) writeOutcome {
	w := m.begin(key, value, 0)
	outcome := c.put(key, value)
	m.end(outcome, w)
	return outcome
}

func (m *mirrorModel) get(c modelClient, key string) (version string, ok bool) {
	began := time.Now()
	value, version, ok := c.get(key)
	if ok {
		m.noteRead(key, value, began)
	}
	return version, ok
}

func (m *mirrorModel) compareAndSwap(c modelClient, key string) {
	if version, ok := m.get(c, key); ok {
		w := m.begin(key, m.newValue(), 0)
		m.end(c.putIf(key, w.value, version), w)
	}
}

func (m *mirrorModel) putWithTTL(c gatewayClient, key string, ttl time.Duration) {
	w := m.begin(key, m.newValue(), ttl)
	m.end(outcomeOfReply(c.Do(context.Background(), http.MethodPut, c.addr, fmt.Sprint("/kv/", key, "?ttl=", ttl), &w.value)), w)
}

// transact writes all keys of a group, one of them by a deletion.
func (m *mirrorModel) transact(c gatewayClient, random *rand.Rand, group int) {
	const groupSize = 5
	id, deleted := m.newValue(), random.IntN(groupSize)
	values := map[string]string{}
	for i := range groupSize {
		key := fmt.Sprint("app/group", group, "/", i)
		values[key] = id
		if i == deleted {
			values[key] = ""
		}
	}
	writes := m.beginTransaction(id, values)
	m.end(c.transact(values), writes...)
}
