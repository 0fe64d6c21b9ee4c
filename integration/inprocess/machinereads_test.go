package inprocess_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests ringkv's own routes below /as/MACHINE, and the Go client at such an address.

var twoGateways = inprocess.Options{Static: true, Nodes: 1, Replicas: 1, Gateways: 2}

// A watcher has each state of the copy that the Go client's Watch has reported, without repetitions.
type watcher struct {
	stop context.CancelFunc

	mu     sync.Mutex
	states []string
}

// watch follows a key or folder at g2. machine is empty, or begins with /as/.
func (d rolloutDriver) watch(machine, name string) *watcher {
	kv := clientOf(d.t, d.Cluster, d.Address(d.t, "g2")+machine)
	kv.ShouldRetry = func(*client.Error) bool { return false }
	ctx, stop := context.WithCancel(d.t.Context())
	w := &watcher{stop: stop}
	var running sync.WaitGroup
	d.t.Cleanup(running.Wait)
	running.Go(func() {
		err := kv.Watch(ctx, name, func(keys map[string]client.Entry) error {
			var state []string
			for key, e := range keys {
				state = append(state, fmt.Sprintf("%s=%s", strings.TrimPrefix(key, "app/"), e.Value))
			}
			slices.Sort(state)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.states = slices.Compact(append(w.states, strings.Join(state, ",")))
			return nil
		})
		if ctx.Err() == nil {
			d.t.Errorf("the stream of %s at %q has ended: %v", name, machine, err)
		}
	})
	time.Sleep(100 * time.Millisecond)
	return w
}

// expectStates checks all that each watcher has had a moment later, long before the next heartbeat.
func (d rolloutDriver) expectStates(want string, watchers ...*watcher) {
	d.t.Helper()
	time.Sleep(100 * time.Millisecond)
	for i, w := range watchers {
		w.mu.Lock()
		got := strings.Join(w.states, " ")
		w.mu.Unlock()
		if got != want {
			d.t.Fatalf("watcher %d has had %q, want %q", i, got, want)
		}
	}
}

func TestWatchersGetARolloutInWaves(t *testing.T) {
	inprocess.Test(t, twoGateways, func(t *testing.T, c *inprocess.Cluster) {
		d := newRolloutDriver(t, c)
		c.Store(t, "g1", inprocess.Keys{"app/pool": "old"})
		both := func(machine string) []*watcher {
			return []*watcher{d.watch(machine, "app/"), d.watch(machine, "app/pool")}
		}
		canary, second, outside := both("/as/m1"), both("/as/m2"), append(both(""), both("/as/other")...)

		path := d.reach("app/", d.change("app/pool", "bad"))
		d.expectStates("pool=old pool=bad", canary...)
		d.expect(200, "DELETE", path, "")
		d.expectStates("pool=old pool=bad pool=old", canary...)

		d.reach("app/", d.change("app/pool", "lapsed"))
		time.Sleep(rollout.Lease) // the driver has died
		const before = "pool=old pool=bad pool=old pool=lapsed pool=old"
		d.expectStates(before, canary...)

		change := d.change("app/pool", "new")
		path = d.reach("app/", change)
		d.expectStates(before+" pool=new", canary...)
		d.expectStates("pool=old", second...)
		d.expect(200, "PUT", path, `{"reached":2,"held":1}`)
		d.expectStates("pool=old pool=new", second...)
		d.expectStates("pool=old", outside...)
		d.expect(200, "POST", "/apply/app/", string(changeset.Encode([]changeset.Change{change})))
		d.expect(200, "DELETE", path, "")
		time.Sleep(time.Minute)
		d.expectStates(before+" pool=new", canary...)
		d.expectStates("pool=old pool=new", slices.Concat(second, outside)...)
	})
}

// A client without a library needn't reconnect, and its cursor is right at any gateway, before and after a rollback.
func TestAPlainStreamOfAMachine(t *testing.T) {
	inprocess.Test(t, twoGateways, func(t *testing.T, c *inprocess.Cluster) {
		d := newRolloutDriver(t, c)
		c.Store(t, "g1", inprocess.Keys{"app/gone": "old", "app/pool": "old", "app/same": "old"})
		time.Sleep(time.Minute) // history covers the cursors
		resp, err := d.http.Get("http://" + c.Address(t, "g2") + "/as/m1/watch/app/")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		expectBatch := func(lines *bufio.Scanner, want string) (cursor string) {
			t.Helper()
			var got []string
			for cursor == "" && lines.Scan() {
				var line struct {
					Key, Value, Cursor string
					Reset              bool
					Keys               int
				}
				if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
					t.Fatal(err)
				}
				if cursor = line.Cursor; line.Reset {
					got = append(got, "reset")
				} else if cursor == "" {
					got = append(got, strings.TrimPrefix(line.Key, "app/")+"="+line.Value)
				} else if line.Keys != 3 {
					t.Errorf("the batch ends with %s, want 3 keys", lines.Bytes())
				}
			}
			if strings.Join(got, " ") != want || cursor == "" {
				t.Fatalf("the batch has %q and the cursor %q, want %q", got, cursor, want)
			}
			return cursor
		}
		resume := func(cursor string) *bufio.Scanner {
			return bufio.NewScanner(strings.NewReader(d.expect(200, "GET", "/as/m1/watch/app/?once&cursor="+cursor, "")))
		}
		stream := bufio.NewScanner(resp.Body)
		stored := expectBatch(stream, "reset gone=old pool=old same=old")
		path := d.reach("app/", changeset.Change{Key: "app/gone", Version: d.change("app/gone", "").Version, Delete: true},
			d.change("app/new", "new"), d.change("app/pool", "new"))
		planned := expectBatch(stream, "gone= new=new pool=new")
		expectBatch(stream, "") // a heartbeat
		expectBatch(resume(planned), "")
		expectBatch(resume(stored), "reset new=new pool=new same=old")
		d.expect(200, "DELETE", path, "")
		expectBatch(stream, "gone=old new= pool=old")
		expectBatch(resume(planned), "reset gone=old pool=old same=old")
	})
}

var versionsAndCursors = regexp.MustCompile(`"(version|cursor|time)":"[^"]*"`)

func TestOwnReadsOfAMachineShowWhatTheCommitStores(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, twoGateways, func(t *testing.T, c *inprocess.Cluster) {
		d, random := newRolloutDriver(t, c), rand.New(rand.NewPCG(1, 2))
		keys := strings.Fields("app/a app/a/b app/a/c app/ab app/b/a app/b/c/d app/c")
		c.Store(t, "g1", inprocess.Keys{"apple": "beside the folder"})
		paths := strings.Fields("/list/ /list/app/ /list/app/?values /list/app/?recursive /list/app/b/?recursive&values " +
			"/export /export?prefix=app/a /watch/?once /watch/app/?once /watch/app/b/?once&snapshot")
		for _, key := range keys {
			paths = append(paths, "/kv/"+key, "/export?key="+key, "/watch/"+key+"?single&once")
		}
		readAll := func(machine string) (all []string) {
			for _, path := range paths {
				r := c.Client.Do(t.Context(), "GET", c.Address(t, "g2"), machine+path, nil)
				if r.Status != 200 && r.Status != 404 {
					t.Fatalf("GET %s = %v", machine+path, r)
				}
				all = append(all, path+": "+versionsAndCursors.ReplaceAllString(r.Text, ""))
			}
			kv, query := clientOf(t, c, c.Address(t, "g2")+machine), map[string][]string{"limit": {"1"}}
			var names []string
			for more := true; more; {
				page, err := kv.ListPage(t.Context(), "app/", query)
				if err != nil {
					t.Fatal(err)
				}
				for _, e := range page.Keys {
					names = append(names, e.Key)
				}
				names, query["after"], more = append(names, page.Folders...), []string{page.Next}, page.Next != ""
			}
			return append(all, fmt.Sprint("pages of app/: ", names))
		}
		expectSame := func(who string, got, want []string) {
			t.Helper()
			for i := range want {
				if got[i] != want[i] {
					t.Fatalf("%s sees %s\nwant %s", who, got[i], want[i])
				}
			}
		}
		for round := range 12 {
			var changes []changeset.Change
			for _, i := range random.Perm(len(keys))[:1+random.IntN(len(keys))] {
				if random.IntN(3) == 0 {
					c.Client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/kv/"+keys[i]+"?ttl=1h", new("stored"),
						"Content-Type: text/x-conf")
				}
				change := d.change(keys[i], fmt.Sprint("round ", round))
				if random.IntN(3) == 0 {
					change.Value, change.Delete = nil, true
				}
				changes = append(changes, change)
			}
			before, path := readAll(""), d.reach("app/", changes...)
			time.Sleep(100 * time.Millisecond) // g2 has heard of the rollout
			shown := readAll("/as/m1")
			expectSame("m2", readAll("/as/m2"), before)
			expectSame("a client without a machine", readAll(""), before)
			if round%3 != 0 {
				d.expect(200, "POST", "/apply/app/", string(changeset.Encode(changes)))
				expectSame("before the commit, m1", shown, readAll(""))
			}
			d.expect(200, "DELETE", path, "")
			expectSame("after the rollout, m1", readAll("/as/m1"), readAll(""))
		}
	})
}

func TestTheGoClientOfAReachedMachine(t *testing.T) {
	inprocess.Test(t, twoGateways, func(t *testing.T, c *inprocess.Cluster) {
		d, ctx := newRolloutDriver(t, c), t.Context()
		c.Store(t, "g1", inprocess.Keys{"app/deleted": "old", "app/pool": "old", "app/put": "old", "app/updated": "old"})
		time.Sleep(time.Minute) // history covers the read of the past
		d.reach("app/", d.change("app/deleted", "planned"), d.change("app/pool", "planned"), d.change("app/put", "planned"),
			d.change("app/updated", "planned"))
		kv := clientOf(t, c, c.Address(t, "g1")+"/as/m1")
		value, version, err := kv.Get(ctx, "app/pool")
		if string(value) != "planned" {
			t.Fatalf("Get = %q, %v", value, err)
		}

		// Writes know only the stored keys, and win.
		if r := c.Client.Do(ctx, "PUT", c.Address(t, "g1"), "/as/m1/kv/app/pool", new("v"), `If-Match: "`+version+`"`); r.Status != 412 {
			t.Errorf("a write in place of the planned version = %v", r)
		}
		d.expect(200, "PUT", "/as/m1/kv/app/put", "put")
		_, err = kv.Update(ctx, "app/updated", appendX)
		if err = errors.Join(err, kv.Delete(ctx, "app/deleted")); err != nil {
			t.Fatal(err)
		}
		entries, err := kv.List(ctx, "app/")
		var got []string
		for _, e := range entries {
			got = append(got, string(e.Value))
		}
		if want := []string{"planned", "put", "oldx"}; !slices.Equal(got, want) {
			t.Errorf("List has %q (%v), want %q", got, err, want)
		}
		c.ExpectKeys(t, "g1", "app/", inprocess.Keys{"app/pool": "old", "app/put": "put", "app/updated": "oldx"})

		// A mirror would store what it reads.
		at := fmt.Sprint("/at/", time.Now().Unix())
		for _, path := range []string{"/watch/app/?once&paged", "/log/app/pool?values=9", at + "/kv/app/pool",
			at + "/export", at + "/v1/kv/app/pool?raw"} {
			if text := d.expect(200, "GET", "/as/m1"+path, ""); !strings.Contains(text, "old") || strings.Contains(text, "planned") {
				t.Errorf("GET /as/m1%s = %s, want the stored value", path, text)
			}
		}
	})
}

// A wave passes only if the clients that have read before it read again.
func TestOwnReadsAreEvidence(t *testing.T) {
	inprocess.Test(t, twoGateways, func(t *testing.T, c *inprocess.Cluster) {
		d := newRolloutDriver(t, c)
		c.Store(t, "g1", inprocess.Keys{"app/pool": "old", "app/sub/key": "old"})
		var path string
		begin := func() {
			var s rollout.Status
			plan := planOf(d.change("app/pool", "new"), d.change("app/sub/key", "new"))
			if err := json.Unmarshal([]byte(d.expect(200, "POST", "/rollouts/app/", plan)), &s); err != nil {
				t.Fatal(err)
			}
			path = "/rollouts/app/?id=" + s.ID
			time.Sleep(100 * time.Millisecond) // the gateways have heard of the rollout
		}
		renew := func(progress string) (s rollout.Status) {
			d.expect(200, "PUT", path, progress)
			time.Sleep(2 * time.Second)
			if err := json.Unmarshal([]byte(d.expect(200, "PUT", path, progress)), &s); err != nil {
				t.Fatal(err)
			}
			return s
		}
		for read, keys := range map[string]int{
			"/kv/app/pool": 1, "/export?key=app/pool": 1, "/watch/app/pool?single&once": 1, "/list/app/?values": 1,
			"/list/app/?values&recursive": 2, "/export?prefix=app/": 2, "/watch/app/?once": 2, "/list/app/?recursive": 0,
		} {
			begin()
			d.expect(200, "GET", "/as/m1"+read, "")
			d.expect(200, "GET", "/as/m2/check"+read, "")
			if s := renew(`{}`); !slices.Equal(s.Silent, []int{1}) || s.Read[0].Len() != keys {
				t.Errorf("after GET %s, the machines %v are silent, and m1 has read %d keys. Want only m2, and %d",
					read, s.Silent, s.Read[0].Len(), keys)
			}
			d.expect(200, "DELETE", path, "")
		}

		for _, name := range []string{"app/", "app/pool"} {
			survivor, dying := d.watch("/as/m1", name), d.watch("/as/m2", name)
			begin()
			for _, progress := range []string{`{}`, `{"reached":2}`} {
				if s := renew(progress); len(s.Silent) > 0 {
					t.Errorf("with streams of %s and %s, the machines %v are silent", name, progress, s.Silent)
				}
			}
			dying.stop()
			d.expect(200, "PUT", path, `{"reached":2,"held":2}`)
			d.watch("/as/m2", name).stop() // it crashes at each start
			if s := renew(`{"reached":2,"held":2}`); !slices.Equal(s.Silent, []int{1}) {
				t.Errorf("after the hold, the machines %v are silent, want the one whose stream of %s has ended", s.Silent, name)
			}
			survivor.stop()
			d.expect(200, "DELETE", path, "")
		}
	})
}
