package inprocess_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The past is what clients were told, though compaction has replaced most files since. After an
// undo to some time, all keys are what they were then.
func TestThePastIsWhatItWas(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{Gateways: 2, NodeArgs: []string{"RINGKV_FAULT_SEGMENT_BYTES=65536"}}
	seed := tier.Seed(t)
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) { readAndUndoDiary(t, c, rand.New(rand.NewPCG(seed, 0))) })
}

func readAndUndoDiary(t *testing.T, c *inprocess.Cluster, rng *rand.Rand) {
	time.Sleep(asof.Skew)
	began := time.Now()
	exportAt(t, c, began)
	all := writeDiary(t, c, rng)
	ended := time.Now()
	if old, err := filepath.Glob(filepath.Join(c.NodeData("n1"), "past-*.jsonl")); len(old) == 0 {
		t.Fatalf("compaction has replaced no file (%v)", err)
	}
	var at time.Time
	var then []api.KVPair
	for range 20 {
		at = began.Add(time.Duration(rng.Int64N(int64(ended.Sub(began)))))
		then = exportAt(t, c, at)
		all.compare(t, at, then)
	}
	undoDiary(t, c, all, at)
	if now := exportAt(t, c, time.Time{}); !reflect.DeepEqual(now, then) {
		t.Errorf("after an undo to %v there is %v, want %v", at, now, then)
	}
	likeThePresent(t, c)
	kv := c.ConsulClient(t, c.Address(t, "g1")).KV()
	if _, err := kv.DeleteTree("past/", nil); err != nil {
		t.Fatal(err)
	}
	for _, pair := range then {
		if _, err := kv.Put(&pair, nil); err != nil {
			t.Fatal(err)
		}
	}
	if now := exportAt(t, c, time.Time{}); !reflect.DeepEqual(now, then) {
		t.Errorf("after an import there is %v, want %v", now, then)
	}
}

// exportAt returns what `consul kv export past/` would at g1, at some time in the past unless that is zero.
func exportAt(t *testing.T, c *inprocess.Cluster, at time.Time) (export []api.KVPair) {
	t.Helper()
	addr := "http://" + c.Address(t, "g1")
	if !at.IsZero() {
		addr += "/at/" + at.In(time.FixedZone("", 3600)).Format(time.RFC3339Nano)
	}
	pairs, _, err := c.ConsulClient(t, addr).KV().List("past/", nil)
	if err != nil {
		t.Fatalf("list past/ at %s: %v", addr, err)
	}
	for _, p := range pairs {
		export = append(export, api.KVPair{Key: p.Key, Flags: p.Flags, Value: p.Value})
	}
	return export
}

// A diaryEntry says what a client wrote, and when it asked and was answered. An empty value is a
// deletion.
type diaryEntry struct {
	value           string
	asked, answered time.Time
}

// A diary has the entries of each key, in order.
type diary map[string][]diaryEntry

// writeDiary writes keys from several clients, each its own ones, through all gateways.
func writeDiary(t *testing.T, c *inprocess.Cluster, rng *rand.Rand) diary {
	t.Helper()
	const clients, writes = 6, 600
	all, gateways := diary{}, c.Gateways()
	var mu sync.Mutex // guards all
	var writing sync.WaitGroup
	for i := range clients {
		rng := rand.New(rand.NewPCG(rng.Uint64(), 0))
		writing.Go(func() {
			for n := range writes {
				key, gateway := fmt.Sprintf("past/%d/%d", i, rng.IntN(4)), c.Address(t, gateways[rng.IntN(len(gateways))])
				e, r := diaryEntry{asked: time.Now()}, load.Reply{}
				if rng.IntN(4) == 0 {
					r = c.Client.Do(t.Context(), "DELETE", gateway, "/kv/"+key, nil)
				} else {
					e.value = fmt.Sprint(n, strings.Repeat(".", rng.IntN(1000)))
					r = c.Client.Do(t.Context(), "PUT", gateway, "/kv/"+key, &e.value)
				}
				if e.answered = time.Now(); r.Status != 200 {
					t.Errorf("a write of %s: %v", key, r)
					return
				}
				mu.Lock()
				all[key] = append(all[key], e)
				mu.Unlock()
			}
		})
	}
	writing.Wait()
	return all
}

// compare fails the test if an export shows anything that can't have been so at that time.
func (d diary) compare(t *testing.T, at time.Time, export []api.KVPair) {
	t.Helper()
	values := map[string]string{}
	for _, kv := range export {
		values[kv.Key] = string(kv.Value)
	}
	for key, entries := range d {
		possible := []string{""}
		for _, e := range entries {
			switch {
			case e.answered.Before(at):
				possible = []string{e.value}
			case e.asked.Before(at):
				possible = append(possible, e.value)
			}
		}
		if !slices.Contains(possible, values[key]) {
			t.Errorf("at %v %s is %q, want one of %q", at, key, values[key], possible)
		}
		delete(values, key)
	}
	if len(values) > 0 {
		t.Errorf("at %v there are keys that nobody wrote: %q", at, values)
	}
}

// undoDiary makes each key what it was.
func undoDiary(t *testing.T, c *inprocess.Cluster, d diary, at time.Time) {
	t.Helper()
	gateway := c.Address(t, "g2")
	for key := range d {
		condition := "If-None-Match: *"
		if now := c.Client.Do(t.Context(), "GET", gateway, "/kv/"+key, nil); now.Status == 200 {
			condition = `If-Match: "` + now.Version + `"`
		}
		path := fmt.Sprintf("/undo/%s?to=%s", key, at.UTC().Format(time.RFC3339Nano))
		if r := c.Client.Do(t.Context(), "POST", gateway, path, nil, condition); r.Status != 200 {
			t.Errorf("POST %s = %v", path, r)
		}
	}
}

// likeThePresent compares answers of the present with those at this time, while nobody writes.
func likeThePresent(t *testing.T, c *inprocess.Cluster) {
	t.Helper()
	gateway, now := c.Address(t, "g1"), fmt.Sprintf("/at/%d", time.Now().Unix()+1)
	for i := range 4 {
		key := fmt.Sprintf("past/0/%d", i)
		for _, path := range []string{"/kv/" + key, "/kv/" + key + "?raw", "/v1/kv/" + key,
			"/v1/kv/past/?keys&separator=/", "/v1/kv/past/?recurse", "/v1/kv/?keys&per_page=5"} {
			is := c.Client.Do(t.Context(), "GET", gateway, path, nil)
			was := c.Client.Do(t.Context(), "GET", gateway, now+path, nil)
			if was.Status != is.Status || (was.Text != is.Text && is.Error == "") {
				t.Errorf("GET %s = %v, and below %s it is %v", path, is, now, was)
			}
		}
	}
}

// Once all nodes have been replaced, one after the other, the past is still there.
func TestThePastOutlivesNodes(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, replaceNodesUnderThePast)
}

func replaceNodesUnderThePast(t *testing.T, c *inprocess.Cluster) {
	put := func(value string) {
		t.Helper()
		if r := c.Client.Put(t.Context(), c.Address(t, "g1"), "k", value); r.Status != http.StatusOK {
			t.Fatalf("PUT k = %v", r)
		}
	}
	put("old")
	time.Sleep(asof.Skew)
	then := time.Now()
	put("new")
	for i, id := range c.Nodes() {
		c.Start(t, fmt.Sprintf("n%d", i+4))
		waitForPastSince(t, c, then)
		if text, err := c.Operate(t, id, "leave", "-wait=false"); err != nil {
			t.Fatalf("kvnode leave = %s (%v)", text, err)
		}
		if err := c.AwaitExit(t, id); err != nil {
			t.Errorf("%s ended with %v after it had left", id, err)
		}
		c.Start(t, id)
		if c.AwaitExit(t, id) == nil {
			t.Errorf("%s ended without an error when it was started after it had left", id)
		}
		c.Forget(id)
		waitForPastSince(t, c, then)
	}
	path := "/at/" + then.UTC().Format(time.RFC3339Nano) + "/kv/k"
	r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil)
	if r.Status != http.StatusOK || r.Value != "old" {
		t.Errorf("k was %v before all nodes were replaced, want old", r)
	}
}

// waitForPastSince waits until the cluster is whole, and all nodes have copied the past from before a time.
func waitForPastSince(t *testing.T, c *inprocess.Cluster, then time.Time) {
	t.Helper()
	c.WaitWhole(t)
	for _, id := range c.Nodes() {
		load.Eventually(t, time.Minute, id+" knows the past", func() error {
			var status struct {
				Since time.Time `json:"history_since"`
			}
			err := c.Client.Ask(t, c.Address(t, id), "/status", &status)
			if err != nil || status.Since.IsZero() || !status.Since.Before(then) {
				return fmt.Errorf("it knows it since %v (%v)", status.Since, err)
			}
			return nil
		})
	}
}
