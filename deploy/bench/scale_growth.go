//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// A keyspace is the keys of one count, in folders of five. Its methods are operations: each sends the i-th request of
// its kind, and checks the answer. They rely on the order of growthOperations.
type keyspace struct {
	layout
	indexes []uint64 // the ModifyIndex that the GET of each key has returned
}

func newKeyspace(root string, keys int) *keyspace {
	return &keyspace{layout{root: root, folders: keys / 5, each: 5}, make([]uint64, keys)}
}

// The flags of a key say which operation has written it last.
const byPut, byCAS, byTransaction = 1, 2, 3

func wrongAnswer(a answer) error { return &failure{cause: "wrong answer", detail: string(a.head)} }

// expectTrue checks the answer to a PUT.
func expectTrue(a answer, err error) error {
	if err == nil && !bytes.HasPrefix(a.head, []byte("true")) {
		return wrongAnswer(a)
	}
	return err
}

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

// growthOperations are the rows of the growth table, in the order in which they run.
var growthOperations = []struct {
	name     string
	send     func(*keyspace, asker, int) error
	keysEach int  // the number of keys for which the operation is sent once
	asksAll  bool // the operation asks every node, so the chart draws its line in another color
}{
	{name: "PUT", send: (*keyspace).put, keysEach: 1},
	{name: "GET", send: (*keyspace).get, keysEach: 1},
	{name: "?cas", send: (*keyspace).cas, keysEach: 1},
	{name: "first list", send: (*keyspace).list, keysEach: 10, asksAll: true},
	// Transactions come last, since a list of keys that they have written takes further rounds.
	{name: "transaction, two keys", send: (*keyspace).transact, keysEach: 2},
}

// A clusterLoads is one column of the growth table.
type clusterLoads struct {
	nodes     int
	inProcess bool
	loads     []nodeLoad // in the order of growthOperations
}

func (c clusterLoads) String() string {
	if c.inProcess {
		return fmt.Sprint(c.nodes, " nodes in one process")
	}
	return fmt.Sprint(c.nodes, " nodes")
}

// countOperations returns the load of each of growthOperations, on so many new keys.
func (c *countedCluster) countOperations(ctx context.Context, keys int) (loads []nodeLoad, err error) {
	k := newKeyspace("f", keys)
	for _, op := range growthOperations {
		l, err := c.count(ctx, keys/op.keysEach, func(ask asker, i int) error { return op.send(k, ask, i) })
		if err != nil {
			return nil, fmt.Errorf("%s: %w", op.name, err)
		}
		loads = append(loads, l)
	}
	return loads, nil
}

// growth counts the requests at the busiest node for each kind of operation, in ever larger clusters.
func (s *scale) growth(ctx context.Context) (err error) {
	columns := sized(s,
		[]clusterLoads{{nodes: 3}, {nodes: 6}, {nodes: 12}, {nodes: 24}, {nodes: 100, inProcess: true}},
		[]clusterLoads{{nodes: 3}, {nodes: 6, inProcess: true}})
	for i, column := range columns {
		if columns[i].loads, err = s.countLoads(ctx, column); err != nil {
			return fmt.Errorf("%v: %w", column, err)
		}
		var cells []string
		for op, l := range columns[i].loads {
			cells = append(cells, growthOperations[op].name+" "+l.String())
		}
		s.note(column.String()+": requests at the busiest node (at all nodes)", strings.Join(cells, "; "))
	}
	s.growthColumns = columns
	return nil
}

// countLoads starts the cluster of a column, counts, and stops it. The fewer keys a node has, the further the busiest
// one is above the mean by chance. So the largest cluster, which has no disks to wait for, gets the most.
func (s *scale) countLoads(ctx context.Context, column clusterLoads) (loads []nodeLoad, err error) {
	if column.inProcess {
		err = countInProcess(ctx, column.nodes, func(c *countedCluster) (err error) {
			loads, err = c.countOperations(ctx, sized(s, 10_000, 100))
			return err
		})
		return loads, err
	}
	d, c, err := s.deployCounted(ctx, column.nodes)
	if err != nil {
		return nil, err
	}
	loads, err = c.countOperations(ctx, sized(s, 2000, 100))
	return loads, errors.Join(err, d.stop())
}
