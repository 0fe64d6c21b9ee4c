//go:build integration && linux

package processes

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Somebody, or a bad disk, changes the files of a dead node. Either the node refuses to start, and
// an operator throws its data away, or it gets back from the others what it lost. It never lies.
func TestDamagedFilesAreNoticedAndReplaced(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	rng := newRandom(t)
	c := NewCluster(t, Options{
		NodeProgram: "kvnode-faults", NodeEnv: []string{"RINGKV_FAULT_SEGMENT_BYTES=65536"},
	})
	victim := ""
	flip := func(text []byte) []byte { text[rng.IntN(len(text))] ^= 1 << rng.IntN(8); return text }
	const newest, segments = "", "segment-*.jsonl"
	const tailCut = "the tail cut"
	damages := []struct {
		name    string
		pattern string                   // one of these files is changed
		change  func(text []byte) []byte // nil: the file is removed
		refused bool                     // the node must not start
	}{
		{tailCut, newest, func(text []byte) []byte {
			return text[:max(0, len(text)-1-rng.IntN(600))]
		}, false},
		{"a tail of NUL", newest, func(text []byte) []byte {
			return append(text, make([]byte, 1+rng.IntN(5000))...)
		}, false},
		{"a tail of garbage", newest, func(text []byte) []byte {
			for range 1 + rng.IntN(5000) {
				text = append(text, byte(rng.IntN(256)))
			}
			return text
		}, false},
		{"the last record doubled", newest, func(text []byte) []byte {
			return append(text, text[bytes.LastIndexByte(text[:len(text)-1], '\n')+1:]...)
		}, false},
		{"a bit of a segment", segments, flip, false},
		{"a bit of a hint", "hint-*.bin", flip, false},
		{"a bit of node.json", "node.json", flip, false},
		{"a bit of placement.json", "placement.json", flip, false},
		{"a bit of store.json", "store.json", flip, false},
		{"a segment emptied", segments, func([]byte) []byte { return nil }, false},
		{"a segment removed", segments, nil, true},
		{"a segment of another node", newest, func([]byte) []byte {
			for _, id := range c.Nodes() {
				if id != victim {
					return read(t, last(t, c.NodeData(id)))
				}
			}
			return nil
		}, true},
		{"node.json removed", "node.json", nil, true},
	}
	l := load.Start(t, c, load.Churning, "g1")
	l.Continue(t, 2*load.Rate) // some segments are full
	for _, i := range rng.Perm(len(damages))[:min(4**rounds, len(damages))] {
		d, id := damages[i], pick(rng, c.Nodes())
		victim = id
		l.Fault("%s at %s", d.name, id)
		if d.change == nil && d.pattern == segments {
			c.Stop(t, id) // a kill may leave a segment that the node doesn't need, and rightly doesn't miss
		} else {
			c.Kill(t, id)
		}
		path := last(t, c.NodeData(id))
		if d.pattern != newest {
			path = pick(rng, files(t, c.NodeData(id), d.pattern))
		}
		keys := keysIn(t, path)
		if d.name == tailCut {
			// No node can tell this from a torn write, so it forgets acknowledged records without knowing.
			// If another node had missed one, as it may right after its restart, that would be a second fault.
			c.repairByReading(t, keys)
		}
		if d.change != nil {
			rewrite(t, path, d.change)
		} else if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		c.Start(t, id)
		why := c.refusal(t, id)
		if why != "" {
			t.Logf("%s: %s", d.name, why)
			c.Wipe(t, id)
			c.Start(t, id)
		} else if d.refused {
			t.Errorf("%s started with %s", id, d.name)
		}
		c.WaitWhole(t)
		c.waitRepaired(t, id, keys)
		l.Continue(t, load.Rate/4)
	}
	l.Judge(t, oneInTrouble)
}

// Two replicas of a key are damaged. The last copy may be stale, so the key waits for an operator,
// also after one of the two has got a new disk. The status and the log say what is wrong.
func TestTwoDamagedReplicasWaitForAnOperator(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{})
	c.put(t, "damaged", "the first value")
	c.put(t, "other", "the second value")
	c.waitStored(t, "damaged", "n1", "n2", "n3")
	for _, id := range []string{"n2", "n3"} {
		c.Stop(t, id)
		rewrite(t, last(t, c.NodeData(id)), func(text []byte) []byte {
			return bytes.ReplaceAll(text, []byte("the first value"), []byte("the worst value"))
		})
	}
	c.Start(t, "n2")
	c.Start(t, "n3")
	c.expectUnrepaired(t, "n2 has a damaged copy. Start")

	c.Kill(t, "n2")
	c.Wipe(t, "n2")
	c.Start(t, "n2")
	c.expectUnrepaired(t, "n2 has another disk than before, n3 has a damaged copy. Start")

	c.remove(t, "-yes", "-accept-loss", "n2")
	c.WaitWhole(t)
	c.waitRepaired(t, "n3", []string{"damaged"})
	c.holds(t, "damaged", "the first value")
	c.holds(t, "other", "the second value")
}

// expectUnrepaired waits until the status says that n3 has a record to repair, and its log gives
// the cause. Then only the key "damaged" must be unavailable.
func (c *Cluster) expectUnrepaired(t *testing.T, cause string) {
	t.Helper()
	gateway := c.Address(t, "g1")
	load.Eventually(t, patience, "the status and the log say: "+cause, func() error {
		for _, id := range c.Nodes() { // a node notices damage when it reads the record
			c.client.Local(t.Context(), c.Address(t, id), "damaged")
		}
		var s diagnosis.Status
		if err := c.client.Ask(t, gateway, "/cluster", &s); err != nil {
			return err
		}
		said := s.Text() + c.process(t, "n3").Tail(8<<10)
		if !strings.Contains(said, "n3 has yet to repair one damaged record") || !strings.Contains(said, cause) {
			return errors.New(said)
		}
		if r := c.client.Do(t.Context(), "GET", c.Address(t, "n3"), "/metrics", nil); !strings.Contains(r.Text,
			"\nringkv_store_unrepaired 1\n") {
			return errors.New("the metrics of n3 count no unrepaired record")
		}
		return c.client.Ask(t, gateway, "/kv/other", &struct{}{})
	})
	if r := c.client.Get(t.Context(), gateway, "damaged"); r.Status != 503 {
		t.Fatalf("GET of a key with one copy left = %v, want 503", r)
	}
}

// waitStored waits until each of the nodes has a readable record of key.
func (c *Cluster) waitStored(t testing.TB, key string, ids ...string) {
	t.Helper()
	for _, id := range ids {
		load.Eventually(t, patience, id+" stores "+key, func() error {
			return c.client.Ask(t, c.Address(t, id), "/local/"+key, &struct{}{})
		})
	}
}

// waitRepaired has a node read its records of keys, and waits until it has repaired those that are
// damaged. Otherwise the damage could stay unnoticed until the scrub, and be a second fault beside
// the next one.
func (c *Cluster) waitRepaired(t testing.TB, id string, keys []string) {
	t.Helper()
	for _, key := range keys {
		load.Eventually(t, patience, id+" can read "+key, func() error {
			r := c.client.Local(t.Context(), c.Address(t, id), key)
			if r.Status != 200 && r.Status != 404 {
				return fmt.Errorf("/local/: %v", r)
			}
			return nil
		})
	}
}

// repairByReading reads keys through g1, which leaves the newest record of each on a quorum of the running nodes.
func (c *Cluster) repairByReading(t testing.TB, keys []string) {
	t.Helper()
	for _, key := range keys {
		load.Eventually(t, patience, "g1 can read "+key, func() error {
			if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 && r.Status != 404 {
				return errors.New(r.String())
			}
			return nil
		})
	}
}

// keysIn returns the keys of the records in a segment, and none for any other file.
func keysIn(t testing.TB, path string) (keys []string) {
	t.Helper()
	for line := range bytes.Lines(read(t, path)) {
		var record struct{ Key string }
		if json.Unmarshal(line, &record) == nil && record.Key != "" {
			keys = append(keys, record.Key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// refusal waits until a node serves, or until it has ended, and returns why.
func (c *Cluster) refusal(t testing.TB, id string) (why string) {
	t.Helper()
	load.Eventually(t, patience, id+" serves or refuses", func() error {
		select {
		case <-c.process(t, id).Ended():
			log := strings.TrimSpace(c.process(t, id).Tail(2 << 10))
			why = log[strings.LastIndexByte(log, '\n')+1:]
			return nil
		default:
			r := c.client.Do(t.Context(), "GET", c.Address(t, id), "/health-check", nil)
			if r.Status != 200 {
				return fmt.Errorf("/health-check: %v", r)
			}
			return nil
		}
	})
	return why
}

func files(t testing.TB, dir, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(paths) == 0 {
		t.Fatalf("%s in %s = %v (%v), want some", pattern, dir, paths, err)
	}
	slices.Sort(paths)
	return paths
}

// last returns the segment that is written to.
func last(t testing.TB, dir string) string {
	t.Helper()
	all := files(t, dir, "segment-*.jsonl")
	return all[len(all)-1]
}

func read(t testing.TB, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// rewrite changes what a file has, unless that is nothing.
func rewrite(t testing.TB, path string, change func([]byte) []byte) {
	t.Helper()
	text := read(t, path)
	if len(text) == 0 {
		return
	}
	if err := os.WriteFile(path, change(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
