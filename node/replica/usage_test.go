package replica_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// A census compares the sums of a cluster's nodes with what was written.
type census struct {
	*replicatest.Cluster
	values map[string]string
	hlc    uint64
}

// put stores a value on all replicas of its key, except for those named. "" is a tombstone.
func (c *census) put(key, value string, except ...string) {
	c.hlc++
	rec := c.Record(key, record.Version{HLC: c.hlc, Writer: 1}, value)
	for _, r := range c.View.Load().Replicas(hashring.SlotOf(key)) {
		if strings.Contains(strings.Join(except, " "), r.ID) {
			continue
		}
		if err := c.Nodes[r.ID].Data.Apply(store.Batch{Records: []record.Record{rec}}); err != nil {
			c.T.Fatal(err)
		}
	}
	if c.values[key] = value; value == "" {
		delete(c.values, key)
	}
}

// scan returns the sums below "app/", nil if a range doesn't count, and how many ranges there were.
func (c *census) scan() (sums map[string][2]int64, ranges int) {
	scan := usage.NewNodes(c.View.Load, nil,
		func(_ context.Context, m placement.Member, q usage.Query) (*usage.Answer, error) {
			if !c.Nodes[m.ID].Up {
				return nil, errors.New("it is down")
			}
			sent, err := usage.ParseQuery(q.Parameters())
			if err != nil {
				return nil, err
			}
			return c.Nodes[m.ID].Usage(sent)
		}).Scan("app/")
	sums = map[string][2]int64{}
	for after := ""; ranges == 0 || after != ""; ranges++ {
		a := scan.Next(c.T.Context(), after)
		if a == nil {
			return nil, ranges
		}
		for _, f := range a.Folders {
			sums[f.Name] = [2]int64{sums[f.Name][0] + f.Keys, sums[f.Name][1] + f.Bytes}
		}
		after = a.Until
	}
	return sums, ranges
}

func (c *census) wantSums(when string) (ranges int) {
	c.T.Helper()
	want := map[string][2]int64{}
	for key, value := range c.values {
		if rest, ok := strings.CutPrefix(key, "app/"); ok {
			name := "app/" + rest[:strings.IndexByte(rest, '/')+1]
			want[name] = [2]int64{want[name][0] + 1, want[name][1] + int64(len(value))}
		}
	}
	got, ranges := c.scan()
	if got == nil || !maps.Equal(got, want) {
		c.T.Errorf("%s: %d folders, want %d; app/ has %v, want %v; app/0/ has %v, want %v", when,
			len(got), len(want), got["app/"], want["app/"], got["app/0/"], want["app/0/"])
	}
	return ranges
}

func (c *census) wantNoSums(when string) {
	c.T.Helper()
	if got, _ := c.scan(); got != nil {
		c.T.Errorf("%s: the sums count", when)
	}
}

func TestUsageIsRightOrRefused(t *testing.T) {
	tier.CI(t)
	bubble(t, func(t *testing.T) {
		c := &census{Cluster: replicatest.New(t, repair.Options{}, "a", "b", "c", "d"),
			values: map[string]string{}}
		time.Sleep(10 * time.Second) // fake time
		var keys []string
		for i := 0; len(keys) < 2500; i++ { // long names of folders make several ranges
			folder := []string{"", "0/", fmt.Sprint(i, strings.Repeat("x", 1000), "/")}[min(i%20, 2)]
			for try := 0; ; try++ {
				if key := fmt.Sprint("app/", folder, i, "-", try); c.Only(hashring.SlotOf(key)) {
					keys = append(keys, key)
					break
				}
			}
		}
		for i, key := range keys {
			c.put(key, strings.Repeat("v", i%7))
		}
		c.put("key", "outside")
		if ranges := c.wantSums("three nodes"); ranges < 2 {
			t.Errorf("%d ranges, want several", ranges)
		}

		for _, behind := range []string{"a", "b", "c"} {
			c.put(keys[1], "longer than it was on "+behind, behind)
			c.put(keys[2], "", behind)
			c.wantSums(behind + " is behind")
			c.put(keys[2], "back")
			c.put(keys[1], "again")
		}
		c.put(keys[1], "missed by a", "a")
		c.put(keys[2], "missed by b", "b")
		c.put(keys[3], "", "c")
		c.wantNoSums("each node has missed a write")
		for _, key := range keys[1:4] {
			c.put(key, "repaired")
		}

		c.Move("a", "b", "c", "d")
		c.wantNoSums("slots move")
		time.Sleep(5 * time.Minute)
		c.wantSums("four nodes")
		c.Kill("b")
		c.wantSums("one is down")
		c.Kill("c")
		c.wantNoSums("two are down")
	})
}

// unsized is a store that knows no sizes, as with the hint files of early releases.
type unsized struct{ store.Store }

func (s unsized) List(prefix, after string, fn func(store.Listed) bool) error {
	return s.Store.List(prefix, after, func(k store.Listed) bool { k.ValueSize = -1; return fn(k) })
}

func TestUsageReadsSizesThatTheIndexLacks(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := &census{Cluster: replicatest.New(t, repair.Options{}, "a", "b", "c"),
			values: map[string]string{}}
		time.Sleep(10 * time.Second) // fake time
		for i := range 300 {
			c.put(fmt.Sprint("app/", []string{"", "0/", "1/"}[i%3], i), strings.Repeat("v", i))
		}
		for id, h := range c.Nodes {
			r, err := replica.New(unsized{h.Data},
				replica.Options{ID: id, Disk: "disk-" + id, View: c.View.Load, Only: c.Only})
			if err != nil {
				t.Fatal(err)
			}
			c.SetReplica(id, r)
		}
		c.wantSums("no size is known")
	})
}

func TestUsageLeavesOutHiddenKeys(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := &census{Cluster: replicatest.New(t, repair.Options{}, "a", "b", "c"),
			values: map[string]string{}}
		time.Sleep(10 * time.Second) // fake time
		for _, folder := range []string{record.WritersPrefix, record.ReservedPrefix} {
			i := 0
			for !c.Only(hashring.SlotOf(fmt.Sprint(folder, i))) {
				i++
			}
			c.put(fmt.Sprint(folder, i), "v")
		}
		for prefix, want := range map[string]int64{"": 1, record.ReservedPrefix: 2} {
			a, err := c.Nodes["a"].Usage(usage.Query{Prefix: prefix, First: true,
				Generation: c.View.Load().Generation(),
				Without: slices.DeleteFunc(slices.Clone(c.View.Load().ReplicaSet(0).Nodes),
					func(identity string) bool { return strings.HasPrefix(identity, "a") })})
			if err != nil {
				t.Fatal(err)
			}
			keys := int64(0)
			for _, f := range a.Folders {
				keys += f.Keys
			}
			if keys != want {
				t.Errorf("%q has %d keys, want %d", prefix, keys, want)
			}
		}
	})
}
