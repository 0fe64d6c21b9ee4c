//go:build integration && linux

package processes

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/past"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// The past is what clients were told, though compaction has replaced most files since. After an
// undo to some time, all keys are what they were then.
func TestThePastIsWhatItWas(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2, NodeProgram: "kvnode-faults",
		NodeEnv: []string{"RINGKV_FAULT_SEGMENT_BYTES=65536"}})
	rng := newRandom(t)
	began := time.Now()
	load.Eventually(t, patience, "the past begins", func() error {
		if _, err := kvAt(t, c, began, "", "export", "past/"); err != nil {
			began = time.Now()
			return err
		}
		return nil
	})
	all := writeDiary(t, c, rng)
	ended := time.Now()
	load.Eventually(t, patience, "compaction has replaced a file", func() error {
		old, err := filepath.Glob(filepath.Join(c.NodeData("n1"), "past-*.jsonl"))
		if err == nil && len(old) == 0 {
			err = errors.New("there is none")
		}
		return err
	})
	var at time.Time
	then := ""
	for range 20 {
		at = began.Add(rand.N(ended.Sub(began)))
		text, err := kvAt(t, c, at, "", "export", "past/")
		if err != nil {
			t.Fatalf("consul kv export at %v: %v", at, err)
		}
		all.compare(t, at, text)
		then = text
	}
	undoAll(t, c, all, at)
	if now, err := kvAt(t, c, time.Time{}, "", "export", "past/"); err != nil || now != then {
		t.Errorf("after an undo to %v there is %s (%v), want %s", at, now, err, then)
	}
	likeThePresent(t, c)
	for _, args := range [][]string{{"delete", "-recurse", "past/"}, {"import", "-"}} {
		if _, err := kvAt(t, c, time.Time{}, then, args...); err != nil {
			t.Fatal(err)
		}
	}
	if now, err := kvAt(t, c, time.Time{}, "", "export", "past/"); err != nil || now != then {
		t.Errorf("after an import there is %s (%v), want %s", now, err, then)
	}
}

// kvAt runs `consul kv` against a gateway, at some time in the past unless that is zero.
func kvAt(t *testing.T, c *Cluster, at time.Time, in string, args ...string) (string, error) {
	t.Helper()
	addr := "http://" + c.Address(t, "g1")
	if !at.IsZero() {
		addr += "/at/" + at.In(time.FixedZone("", 3600)).Format(time.RFC3339Nano)
	}
	cmd := exec.CommandContext(t.Context(), consulProgram(t), append([]string{"kv"}, args...)...)
	cmd.Env = append(os.Environ(), "CONSUL_HTTP_ADDR="+addr)
	cmd.Stdin = strings.NewReader(in)
	var complaints strings.Builder
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("consul kv %s at %s: %w: %s", strings.Join(args, " "), addr, err, &complaints)
	}
	return string(out), err
}

// An entry says what a client wrote, and when it asked and was answered. An empty value is a
// deletion.
type entry struct {
	value           string
	asked, answered time.Time
}

// A diary has the entries of each key, in order.
type diary map[string][]entry

// writeDiary writes keys from several clients, each its own ones, through all gateways.
func writeDiary(t *testing.T, c *Cluster, rng *rand.Rand) diary {
	t.Helper()
	const clients, writes = 6, 600
	all, gateways := diary{}, c.Gateways()
	var mu sync.Mutex // guards all
	var writing sync.WaitGroup
	for i := range clients {
		rng := rand.New(rand.NewPCG(rng.Uint64(), 0))
		writing.Go(func() {
			for n := range writes {
				key, gateway := fmt.Sprintf("past/%d/%d", i, rng.IntN(4)), c.Address(t, pick(rng, gateways))
				e, r := entry{asked: time.Now()}, load.Reply{}
				if rng.IntN(4) == 0 {
					r = c.client.Do(t.Context(), "DELETE", gateway, "/kv/"+key, nil)
				} else {
					e.value = fmt.Sprint(n, strings.Repeat(".", rng.IntN(1000)))
					r = c.client.Do(t.Context(), "PUT", gateway, "/kv/"+key, &e.value)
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
func (d diary) compare(t *testing.T, at time.Time, export string) {
	t.Helper()
	var shown []struct {
		Key   string
		Value []byte
	}
	if err := json.Unmarshal([]byte(export), &shown); err != nil {
		t.Fatalf("an export is no JSON: %v: %s", err, export)
	}
	values := map[string]string{}
	for _, kv := range shown {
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

// undoAll makes each key what it was.
func undoAll(t *testing.T, c *Cluster, d diary, at time.Time) {
	t.Helper()
	gateway := c.Address(t, "g2")
	for key := range d {
		condition := "If-None-Match: *"
		if now := c.client.Do(t.Context(), "GET", gateway, "/kv/"+key, nil); now.Status == 200 {
			condition = `If-Match: "` + now.Version + `"`
		}
		path := fmt.Sprintf("/undo/%s?to=%s", key, at.UTC().Format(time.RFC3339Nano))
		if r := c.client.Do(t.Context(), "POST", gateway, path, nil, condition); r.Status != 200 {
			t.Errorf("POST %s = %v", path, r)
		}
	}
}

// likeThePresent compares answers of the present with those at this time, while nobody writes.
func likeThePresent(t *testing.T, c *Cluster) {
	t.Helper()
	gateway, now := c.Address(t, "g1"), fmt.Sprintf("/at/%d", time.Now().Unix()+1)
	for i := range 4 {
		key := fmt.Sprintf("past/0/%d", i)
		for _, path := range []string{"/kv/" + key, "/kv/" + key + "?raw", "/v1/kv/" + key,
			"/v1/kv/past/?keys&separator=/", "/v1/kv/past/?recurse", "/v1/kv/?keys&per_page=5"} {
			is := c.client.Do(t.Context(), "GET", gateway, path, nil)
			was := c.client.Do(t.Context(), "GET", gateway, now+path, nil)
			if was.Status != is.Status || was.Text != is.Text && is.Error == "" {
				t.Errorf("GET %s = %v, and below %s it is %v", path, is, now, was)
			}
		}
	}
}

// Once all nodes have been replaced, one after the other, the past is still there.
func TestThePastOutlivesNodes(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{})
	c.put(t, "k", "old")
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	then := time.Now()
	c.put(t, "k", "new")
	copied := func(since time.Time) bool { return since.Before(then) }
	for i, id := range c.Nodes() {
		c.Start(t, fmt.Sprintf("n%d", i+4))
		c.WaitWhole(t)
		c.waitForPast(t, copied)
		c.leave(t, id)
		c.WaitWhole(t)
		c.waitForPast(t, copied)
	}
	path := "/at/" + then.UTC().Format(time.RFC3339Nano) + "/kv/k"
	r := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil)
	if r.Status != http.StatusOK || r.Value != "old" {
		t.Errorf("k was %v before all nodes were replaced, want old", r)
	}
}

// Programs of release 0.5 exchange history as JSON, and today's in binary. Every mix of them gives the same
// export of a time, and the same log.
func TestThePastIsTheSameAcrossReleases(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2, Programs: buildReleased(t, beforeReserve)})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	send := func(gateway, method, path string, body *string, headers ...string) string {
		t.Helper()
		r := c.client.Do(t.Context(), method, c.Address(t, gateway), path, body, headers...)
		if r.Status != http.StatusOK {
			t.Fatalf("%s %s at %s = %v", method, path, gateway, r)
		}
		return r.Text
	}
	send("g1", "PUT", "/kv/mix/typed?ttl=1h", new("\xff\x00"), "Content-Type: image/png")
	send("g1", "PUT", "/v1/kv/mix/flagged?flags=7", new("ü"))
	send("g1", "PUT", "/kv/mix/empty", new(""))
	send("g1", "PUT", "/v1/txn", new(`[{"KV":{"Verb":"set","Key":"mix/a","Value":"YQ=="}},`+
		`{"KV":{"Verb":"set","Key":"mix/b","Value":"Yg=="}}]`))
	wantExport := send("g1", "GET", "/export?prefix=mix/", nil)
	export := "/at/" + time.Now().UTC().Format(time.RFC3339Nano) + "/export?prefix=mix/"
	send("g1", "GET", export, nil) // returns once that time has passed
	send("g1", "DELETE", "/kv/mix/a", nil)
	c.put(t, "mix/b", "later")
	wantLog := send("g1", "GET", "/log/mix/", nil)
	if strings.Count(wantExport, "\n") != 5 || strings.Count(wantLog, "\n") < 7 {
		t.Fatalf("want five keys and seven changes:\n%s\n%s", wantExport, wantLog)
	}
	for _, name := range append([]string{"g2"}, c.Nodes()...) {
		c.replace(t, name, program(""))
		c.WaitWhole(t)
		for _, gateway := range c.Gateways() {
			for path, want := range map[string]string{export: wantExport, "/log/mix/": wantLog} {
				if got := send(gateway, "GET", path, nil); got != want {
					t.Errorf("after the upgrade of %s, %s answers %s with\n%swant\n%s", name, gateway, path, got, want)
				}
			}
		}
	}
}

// waitForPast waits until all nodes know the past since such a time.
func (c *Cluster) waitForPast(t *testing.T, enough func(since time.Time) bool) {
	t.Helper()
	load.Eventually(t, patience, "all nodes know the past", func() error {
		for _, id := range c.Nodes() {
			var status struct {
				Since time.Time `json:"history_since"`
			}
			r := c.client.Do(t.Context(), "GET", c.Address(t, id), "/status", nil)
			err := json.Unmarshal([]byte(r.Text), &status)
			if err != nil || status.Since.IsZero() || !enough(status.Since) {
				return fmt.Errorf("%s knows it since %v (%v)", id, status.Since, err)
			}
		}
		return nil
	})
}
