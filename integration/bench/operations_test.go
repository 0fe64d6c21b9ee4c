//go:build linux

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
)

// A keyspace is the keys of one count, in folders of five. Its methods are operations: each sends the i-th request of
// its kind, and checks the answer. They rely on the order of countedOperations.
type keyspace struct {
	layout
	indexes []uint64 // the ModifyIndex that the GET of each key has returned
}

func newKeyspace(root string, keys int) *keyspace {
	return &keyspace{layout{root: root, folders: keys / 5, each: 5}, make([]uint64, keys)}
}

// The flags of a key say which operation has written it last.
const byPut, byCAS, byTransaction = 1, 2, 3

func (k *keyspace) put(ask asker, i int) error {
	return expectTrue(ask("PUT", fmt.Sprintf("/v1/kv/%s?flags=%d", k.nth(i), byPut), value))
}

func (k *keyspace) get(ask asker, i int) error {
	a, err := ask("GET", "/v1/kv/"+k.nth(i), "")
	if err != nil {
		return err
	}
	var entries []struct {
		Key, Value  string
		ModifyIndex uint64
	}
	if json.Unmarshal(a.head, &entries) != nil || len(entries) != 1 ||
		entries[0].Key != k.nth(i) || entries[0].Value != encodedValue {
		return wrongAnswer(a)
	}
	k.indexes[i] = entries[0].ModifyIndex
	return nil
}

func (k *keyspace) cas(ask asker, i int) error {
	return expectTrue(ask("PUT", fmt.Sprintf("/v1/kv/%s?cas=%d&flags=%d", k.nth(i), k.indexes[i], byCAS), value))
}

// transact sets two keys, so i is below half of their number.
func (k *keyspace) transact(ask asker, i int) error {
	set := func(n int) string {
		return fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Flags":%d,"Value":%q}}`, k.nth(n), byTransaction, encodedValue)
	}
	a, err := ask("PUT", "/v1/txn", "["+set(2*i)+","+set(2*i+1)+"]")
	return cmp.Or(err, expect(bytes.Count(a.head, fmt.Appendf(nil, `"Flags":%d,`, byTransaction)), 2))
}

func (k *keyspace) list(ask asker, i int) error {
	a, err := ask("GET", "/v1/kv/"+k.folder(i)+"?recurse", "")
	if err == nil && a.flags() != byCAS {
		return wrongAnswer(a)
	}
	return cmp.Or(err, expect(a.objects, k.each))
}

// countedOperations are in the order in which they run.
var countedOperations = []struct {
	name     string
	send     func(*keyspace, asker, int) error
	keysEach int  // the number of keys for which the operation is sent once
	asksAll  bool // the operation asks every node
}{
	{name: "PUT", send: (*keyspace).put, keysEach: 1},
	{name: "GET", send: (*keyspace).get, keysEach: 1},
	{name: "?cas", send: (*keyspace).cas, keysEach: 1},
	{name: "first list", send: (*keyspace).list, keysEach: 10, asksAll: true},
	// Transactions come last, since a list of keys that they have written takes further rounds.
	{name: "transaction, two keys", send: (*keyspace).transact, keysEach: 2},
}
