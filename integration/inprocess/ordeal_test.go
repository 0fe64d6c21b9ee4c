package inprocess_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/load"
	"ringkv/integration/inprocess"
)

// An ordeal is a cluster that must serve all keys whenever the test waits, and keep each write in its history.
type ordeal struct {
	*inprocess.Cluster
	t        *testing.T
	consul   *api.KV
	replicas int
	flags    map[string][]string // by node
	leaving  string

	keys    inprocess.Keys    // the current ones
	version map[string]string // of each key's last value
	began   time.Time
	changes map[logEntry]bool // all that were acknowledged
}

// A logEntry is a change of a key. The version of a deletion is that of the deleted value.
type logEntry struct{ Key, Change, Version string }

const (
	ordealKeys   = 40
	placementKey = "ringkv/ringkv-node/placement"
)

// withOrdeal calls body with the cluster that a change starts from. Each node has missed some writes of its history.
func withOrdeal(t *testing.T, change plannedChange, slowHandoff bool, body func(*ordeal)) {
	options := inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None,
		NodeArgs: []string{"-rebalance-after", rebalanceAfter.String()}}
	if slowHandoff {
		options.NodeArgs = append(options.NodeArgs, "-move-rate", "64KiB/s")
	}
	inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) {
		o := &ordeal{Cluster: c, t: t, consul: c.ConsulClient(t, inprocess.ConsulAddress).KV(), replicas: 3,
			flags: map[string][]string{}, keys: inprocess.Keys{}, version: map[string]string{},
			changes: map[logEntry]bool{}}
		for i, zone := range change.zones {
			o.flags[fmt.Sprint("n", i+1)] = []string{"-zone", string(zone)}
		}
		for i := range change.nodes {
			o.start(fmt.Sprint("n", i+1))
		}
		c.Start(t, "g1")
		c.WaitWhole(t)
		if slowHandoff {
			o.keys = inprocess.NumberedKeys("ballast/", 16*change.ballast, strings.Repeat("x", 64<<10))
			c.Store(t, "g1", o.keys)
		}
		time.Sleep(time.Second)
		o.began = time.Now()
		for _, id := range c.Nodes() {
			c.Cut(t, "g1", id)
			for range 2 * ordealKeys {
				o.write()
			}
			c.Heal(t, "g1", id)
			time.Sleep(2 * time.Second)
			c.WaitWhole(t)
		}
		body(o)
	})
}

// write puts or deletes the next key.
func (o *ordeal) write() {
	o.t.Helper()
	n := len(o.changes)
	key, method := fmt.Sprint("k/", n%ordealKeys), http.MethodPut
	if _, exists := o.keys[key]; exists && n%3 == 0 {
		method = http.MethodDelete
		delete(o.keys, key)
	} else {
		o.keys[key] = fmt.Sprint("v", n)
	}
	r := o.Client.Do(o.t.Context(), method, o.Address(o.t, "g1"), "/kv/"+key, new(o.keys[key]))
	if r.Status != http.StatusOK {
		o.t.Fatalf("%s %s = %v", method, key, r)
	}
	o.version[key] = cmp.Or(r.Version, o.version[key])
	o.changes[logEntry{key, strings.ToLower(method), o.version[key]}] = true
}

// until waits for a condition. Meanwhile it writes, and reads all keys.
func (o *ordeal) until(limit time.Duration, what string, holds func() bool) {
	o.t.Helper()
	for began := time.Now(); !holds(); time.Sleep(100*time.Millisecond + time.Since(began)/10) {
		if time.Since(began) > limit {
			o.t.Fatalf("not within %v: %s. The status is: %s", limit, what, o.get("/cluster").Text)
		}
		o.write()
		want := inprocess.Keys{}
		for key, value := range o.keys {
			if strings.HasPrefix(key, "k/") {
				want[key] = value
			}
		}
		o.ExpectKeys(o.t, "g1", "k/", want)
	}
}

func (o *ordeal) get(path string) load.Reply {
	return o.Client.Do(o.t.Context(), http.MethodGet, o.Address(o.t, "g1"), path, nil)
}

// expectHistory checks that the log has all acknowledged changes, and no others.
func (o *ordeal) expectHistory() {
	o.t.Helper()
	r := o.get("/log/k/?since=" + o.began.UTC().Format(time.RFC3339Nano))
	if r.Status != http.StatusOK {
		o.t.Fatalf("the log is %v", r)
	}
	logged := map[logEntry]bool{}
	version := map[string]string{}
	for line := range strings.Lines(r.Text) {
		var e logEntry
		err := json.Unmarshal([]byte(line), &e)
		if e.Change == "delete" {
			e.Version = version[e.Key]
		}
		if version[e.Key] = e.Version; err != nil || !o.changes[e] || logged[e] {
			o.t.Fatalf("the log has %s, which nobody has written (%v)", line, err)
		}
		logged[e] = true
	}
	if len(logged) != len(o.changes) {
		o.t.Fatalf("the log has %d of %d changes", len(logged), len(o.changes))
	}
}

// start starts a node, which keeps these flags from now on.
func (o *ordeal) start(id string, flags ...string) {
	if len(flags) > 0 {
		o.flags[id] = flags
	}
	o.Start(o.t, id, append([]string{"-replicas", fmt.Sprint(o.replicas)}, o.flags[id]...)...)
}

func (o *ordeal) restart(id string, flags ...string) {
	o.Stop(o.t, id)
	o.start(id, flags...)
	o.WaitWhole(o.t)
}

func (o *ordeal) askToLeave(id string) {
	if text, err := o.Operate(o.t, id, "leave", "-wait=false"); err != nil {
		o.t.Fatalf("kvnode leave = %s (%v)", text, err)
	}
	o.leaving = id
}

// running returns the nodes that run, and are to stay.
func (o *ordeal) running() []string {
	return slices.DeleteFunc(o.Nodes(), func(id string) bool { return id == o.leaving })
}

func (o *ordeal) placement() *placement.Document {
	pair, _, err := o.consul.Get(placementKey, nil)
	if err != nil || pair == nil {
		o.t.Fatalf("Consul has no placement: %v", err)
	}
	doc, err := placement.Parse(pair.Value)
	if err != nil {
		o.t.Fatal(err)
	}
	return doc
}

func (o *ordeal) placed() (ids []string) {
	for _, n := range o.placement().Nodes {
		ids = append(ids, n.ID)
	}
	return ids
}

// allNodes reports whether all nodes of the placement have caught up with it, and meet a condition.
func (o *ordeal) allNodes(holds func(placement.Progress) bool) bool {
	doc := o.placement()
	return !slices.ContainsFunc(doc.Nodes, func(n placement.Node) bool {
		var s struct{ Move placement.Progress }
		return !slices.Contains(o.Nodes(), n.ID) || o.Client.Ask(o.t, o.Address(o.t, n.ID), "/status", &s) != nil ||
			s.Move.Owned == 0 || !s.Move.CaughtUp(doc) || !holds(s.Move)
	})
}

func (o *ordeal) hasHandedOff() bool {
	return o.allNodes(func(placement.Progress) bool { return true })
}

// hasSurplusCopies reports whether some key is on more nodes than it has replicas.
func (o *ordeal) hasSurplusCopies() bool {
	for i := range ordealKeys {
		holders := slices.DeleteFunc(o.Nodes(), func(id string) bool {
			r := o.Client.Do(o.t.Context(), http.MethodGet, o.Address(o.t, id), fmt.Sprint("/local/k/", i), nil)
			return r.Status == http.StatusNotFound
		})
		if len(holders) > o.replicas {
			return true
		}
	}
	return false
}
