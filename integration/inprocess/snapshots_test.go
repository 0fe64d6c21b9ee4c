package inprocess_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/program/settings"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
	"ringkv/node/highwater"
)

// markInterval is how often a node raises its high-water mark, and how long its start waits for Consul.
const markInterval = 10 * time.Second

// A rollback is a cluster of three nodes whose snapshots lack the present values of its keys, and a held lock.
type rollback struct {
	*inprocess.Cluster
	t         *testing.T
	consul    *api.Client
	snapshots string // a directory for each node
	keys      inprocess.Keys
	holder    string // the session with the lock
}

// withRollback takes the snapshots, and kills the nodes in missing before the writes that the snapshots lack.
func withRollback(t *testing.T, missing []string, body func(r *rollback)) {
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		r := &rollback{Cluster: c, t: t, consul: c.ConsulClient(t, inprocess.ConsulAddress), snapshots: t.TempDir()}
		r.write("old")
		time.Sleep(time.Second) // until the third replica has them, too
		for _, id := range c.Nodes() {
			r.must(os.CopyFS(filepath.Join(r.snapshots, id), os.DirFS(c.NodeData(id))))
		}
		c.Kill(t, missing...)
		r.write("new")
		r.holder = newSession(t, r.consul, api.SessionBehaviorRelease)
		if got, err := r.acquire(r.holder); !got {
			t.Fatalf("the first session doesn't get the lock: %v", err)
		}
		time.Sleep(markInterval)
		body(r)
	})
}

func (r *rollback) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rollback) write(value string) {
	r.t.Helper()
	r.keys = inprocess.NumberedKeys("k/", 5, value)
	r.Store(r.t, "g1", r.keys)
}

func (r *rollback) gateway() *api.KV { return r.ConsulClient(r.t, r.Address(r.t, "g1")).KV() }

func (r *rollback) acquire(session string) (bool, error) {
	got, _, err := r.gateway().Acquire(&api.KVPair{Key: "lock", Session: session}, nil)
	return got, err
}

// restore puts the snapshot of a node on a machine that is down.
func (r *rollback) restore(id, machine string) {
	r.t.Helper()
	r.Wipe(r.t, machine)
	r.must(os.CopyFS(r.NodeData(machine), os.DirFS(filepath.Join(r.snapshots, id))))
}

// expectRefusal waits until a machine's node has ended as outdated, with exit status 2, and returns its message.
func (r *rollback) expectRefusal(machine string) string {
	r.t.Helper()
	err := r.AwaitExit(r.t, machine)
	if _, isFinal := errors.AsType[*settings.UsageError](err); !isFinal ||
		!strings.Contains(err.Error(), "is outdated: it lacks writes that its node had stored until 2027-01-01T12:0") {
		r.t.Fatalf("%s ends with %v, want a usage error that says since when it is outdated", machine, err)
	}
	return err.Error()
}

// expectNothingWrong checks that no read is stale, and no second session gets the lock. Requests may fail.
func (r *rollback) expectNothingWrong() {
	r.t.Helper()
	for key, want := range r.keys {
		pair, _, err := r.gateway().Get(key, nil)
		if err == nil && (pair == nil || string(pair.Value) != want) {
			r.t.Errorf("%s is %+v, want %q", key, pair, want)
		}
	}
	if got, _ := r.acquire(newSession(r.t, r.consul, api.SessionBehaviorRelease)); got {
		r.t.Error("a second session has got the lock")
	}
}

// expectAllThere waits until the cluster is whole, and checks its keys and its lock.
func (r *rollback) expectAllThere() {
	r.t.Helper()
	r.WaitWhole(r.t)
	r.ExpectKeys(r.t, "g1", "k/", r.keys)
	if pair, _, err := r.gateway().Get("lock", nil); pair == nil || pair.Session != r.holder {
		r.t.Errorf("the lock is %+v (%v), want it held by %s", pair, err, r.holder)
	}
	r.expectNothingWrong()
}

// startEmpty follows the first advice of a refusal.
func (r *rollback) startEmpty(id, message string) {
	r.t.Helper()
	if !strings.Contains(message, "-data "+r.NodeData(id)) || !strings.Contains(message, "move its files away") {
		r.t.Fatalf("%q doesn't advise emptying %s", message, r.NodeData(id))
	}
	r.Wipe(r.t, id)
	r.Start(r.t, id)
}

// acceptLoss follows the second advice of a refusal, word for word.
func (r *rollback) acceptLoss(id, message string) {
	r.t.Helper()
	named := regexp.MustCompile("`consul kv delete -http-addr=(\\S+) (\\S+)`, and delete (\\S+)$").FindStringSubmatch(message)
	if named == nil {
		r.t.Fatalf("%q names no agent, no key and no file to delete", message)
	}
	_, err := r.ConsulClient(r.t, named[1]).KV().Delete(named[2], nil)
	r.must(errors.Join(err, os.Remove(named[3])))
	r.Start(r.t, id)
}

func (r *rollback) hasMark(id string) bool {
	r.t.Helper()
	pair, _, err := r.consul.KV().Get(highwater.Key("ringkv-node", id), nil)
	r.must(err)
	return pair != nil
}

// restoreAndStart kills nodes, and starts them on their snapshots.
func (r *rollback) restoreAndStart(ids ...string) {
	r.t.Helper()
	r.Kill(r.t, ids...)
	for _, id := range ids {
		r.restore(id, id)
		r.Start(r.t, id)
	}
}

func TestSnapshotOfOneNode(t *testing.T) {
	tier.CI(t)
	withRollback(t, nil, func(r *rollback) {
		r.restoreAndStart("n1")
		message := r.expectRefusal("n1")
		if starts := strings.Count(r.Log(r.t, "n1"), "node is serving"); starts != 1 {
			r.t.Errorf("n1 has served %d times, want only before the restore", starts)
		}
		r.expectNothingWrong()
		r.Cut(r.t, "n1", "consul") // the directory itself remembers
		r.Start(r.t, "n1")
		if again := r.expectRefusal("n1"); again != message {
			r.t.Errorf("the second start says %q, want %q again", again, message)
		}
		r.Heal(r.t, "n1", "consul")
		r.startEmpty("n1", message)
		r.expectAllThere()
	})
}

// The one intact node has all writes, but can't know that. So the operator has to remove the old disks by force.
func TestSnapshotsOfTwoNodes(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, nil, func(r *rollback) {
		reconnect := r.Isolate(r.t, "n1") // or it would soon repair the others
		r.restoreAndStart("n2", "n3")
		time.Sleep(markInterval)
		r.expectNothingWrong()
		reconnect()
		r.startEmpty("n2", r.expectRefusal("n2"))
		r.startEmpty("n3", r.expectRefusal("n3"))
		load.Eventually(r.t, inprocess.Patience, "the status names the next step", func() error {
			time.Sleep(time.Second)
			status := r.Client.Do(r.t.Context(), "GET", r.Address(r.t, "g1"), "/cluster", nil)
			if !strings.Contains(status.Text, "kvnode remove -yes -accept-loss n2 n3") {
				return fmt.Errorf("it is %v", status)
			}
			_, err := r.Operate(r.t, "n1", "remove", "-yes", "-accept-loss", "n2", "n3")
			return err
		})
		r.expectAllThere()
	})
}

func TestSnapshotsOfAllNodesOnPurpose(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, nil, func(r *rollback) {
		r.restoreAndStart(r.Nodes()...)
		for _, id := range r.Nodes() {
			r.acceptLoss(id, r.expectRefusal(id))
		}
		r.WaitWhole(r.t)
		time.Sleep(2 * markInterval)
		r.ExpectKeys(r.t, "g1", "k/", inprocess.NumberedKeys("k/", 5, "old"))
		r.write("newer")
	})
}

// n1 is restored, n2 has missed the writes, and n3 is down.
func TestSnapshotWithoutAWitness(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, []string{"n2"}, func(r *rollback) {
		r.Kill(r.t, "n3")
		r.restoreAndStart("n1")
		r.Start(r.t, "n2")
		time.Sleep(markInterval)
		r.expectNothingWrong()
		r.startEmpty("n1", r.expectRefusal("n1"))
		time.Sleep(markInterval)
		r.expectNothingWrong()
		r.Start(r.t, "n3")
		r.expectAllThere()
	})
}

func TestSnapshotOnACloneWhileItsOriginalRestarts(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, []string{"n2"}, func(r *rollback) {
		r.Kill(r.t, "n3")
		r.Stop(r.t, "n1")
		r.restore("n1", "x1")
		r.Start(r.t, "x1")
		r.Start(r.t, "n2")
		time.Sleep(markInterval)
		r.expectNothingWrong()
		r.expectRefusal("x1")
		r.Start(r.t, "n1")
		r.Start(r.t, "n3")
		r.expectAllThere()
		if _, err := os.Stat(filepath.Join(r.NodeData("n1"), "copy.txt")); !errors.Is(err, fs.ErrNotExist) {
			r.t.Errorf("the original is marked as a copy (%v)", err)
		}
	})
}

// A node that stops in order leaves no window, however young the snapshot is.
func TestSnapshotJustBeforeAStop(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, nil, func(r *rollback) {
		time.Sleep(time.Second)
		r.must(os.CopyFS(filepath.Join(r.snapshots, "young"), os.DirFS(r.NodeData("n1"))))
		r.write("newer")
		r.Stop(r.t, "n1")
		r.restore("young", "n1")
		r.Start(r.t, "n1")
		r.expectRefusal("n1")
	})
}

// The node serves without Consul, and takes new writes. Once Consul answers, it stops without waiting for anybody: here
// for a gateway that doesn't hear it.
func TestSnapshotThatIsNoticedLate(t *testing.T) {
	tier.CI(t)
	withRollback(t, nil, func(r *rollback) {
		r.Cut(r.t, "n1", "consul")
		r.Kill(r.t, "n1")
		r.restore("n1", "n1")
		r.Start(r.t, "n1", "-trust", "loopback") // with the default, it would serve no client before Consul answers
		time.Sleep(markInterval)
		load.Eventually(r.t, inprocess.Patience, "n1 takes a write", func() error {
			time.Sleep(time.Second)
			r.write("newer")
			if got := r.Client.Local(r.t.Context(), r.Address(r.t, "n1"), "k/0"); got.Value != r.keys["k/0"] {
				return fmt.Errorf("it has %v", got)
			}
			return nil
		})
		r.Hold(r.t, "n1", "g1")
		r.Heal(r.t, "n1", "consul")
		began := time.Now()
		r.expectRefusal("n1")
		if took := time.Since(began); took > time.Second || strings.Contains(r.Log(r.t, "n1"), "taken out of Consul") {
			r.t.Errorf("n1 has drained: it has ended %v after Consul's return", took)
		}
		r.Start(r.t, "n1") // by now its store is past the mark
		r.expectRefusal("n1")
	})
}

// A node that is refused ends by itself, which fails the test. For power cuts, compaction, dropped slots and collected
// tombstones, see TestMaxVersionOutlastsItsRecord in package jsonstore, and the simulation.
func TestNoFalseAlarmOfASnapshot(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, nil, func(r *rollback) {
		t, n1 := r.t, r.NodeData("n1")
		oldMarks, _, err := r.consul.KV().List(highwater.Key("ringkv-node", ""), nil)
		r.must(err)
		for _, event := range []struct {
			name   string
			happen func()
		}{
			{"a reboot", func() { r.Stop(t, "n1"); r.Start(t, "n1") }},
			{"a crash", func() { r.Restart(t, "n1") }},
			{"/destroy", func() {
				r.Client.Do(t.Context(), "POST", r.Address(t, "n1"), "/destroy", nil)
				if err := r.AwaitExit(t, "n1"); !errors.Is(err, inprocess.ErrKilled) || !r.hasMark("n1") {
					t.Errorf("n1 ends with %v, want it killed, and its mark kept", err)
				}
				r.Start(t, "n1")
			}},
			{"a crash of all nodes", func() {
				r.Kill(t, r.Nodes()...)
				for _, id := range r.Nodes() {
					r.Start(t, id)
				}
			}},
			{"a moved disk", func() {
				r.Stop(t, "n1")
				r.must(os.Rename(n1, r.NodeData("x1")))
				r.Start(t, "x1")
				time.Sleep(markInterval)
				r.write("moved")
				r.Stop(t, "x1")
				r.must(os.Rename(r.NodeData("x1"), n1))
				r.Start(t, "n1")
			}},
			{"lost hints", func() {
				r.Stop(t, "n1")
				hints, _ := filepath.Glob(filepath.Join(n1, "hint-*.bin"))
				for _, hint := range hints {
					r.must(os.Remove(hint))
				}
				r.Start(t, "n1")
			}},
			{"an outage of Consul", func() {
				r.Cut(t, "n1", "consul")
				r.Restart(t, "n1")
				time.Sleep(markInterval + time.Second)
				r.write("without Consul")
				r.Heal(t, "n1", "consul")
			}},
			{"a restored Consul", func() {
				for _, pair := range oldMarks {
					_, err := r.consul.KV().Put(pair, nil)
					r.must(err)
				}
				r.Restart(t, "n1")
			}},
			{"an empty Consul", func() { r.Consul.Empty(); r.Restart(t, "n1") }},
			{"corrupt data that is set aside", func() {
				r.Stop(t, "n1")
				first := filepath.Join(n1, "segment-00000001.jsonl")
				text, err := os.ReadFile(first)
				r.must(err)
				text[5] ^= 1
				r.must(os.WriteFile(first, text, 0o600))
				r.Start(t, "n1")
			}},
		} {
			t.Log(event.name)
			r.write(event.name)
			time.Sleep(markInterval)
			event.happen()
			time.Sleep(time.Second)
			r.WaitWhole(t)
			r.ExpectKeys(t, "g1", "k/", r.keys)
		}
		if time.Sleep(markInterval); !r.hasMark("n1") || !strings.Contains(r.Log(t, "n1"), "a part of the data is lost") {
			t.Error("n1 has no mark, or has set no data aside")
		}
	})
}

func TestMarksGoWithTheirNodes(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: 5}, func(t *testing.T, c *inprocess.Cluster) {
		r := &rollback{Cluster: c, t: t, consul: c.ConsulClient(t, inprocess.ConsulAddress)}
		for key := range inprocess.NumberedKeys("k/", 20, "") { // no key may be left for -from-consul to hide
			c.Store(t, "g1", inprocess.Keys{key: "v"})
			c.Client.Delete(t.Context(), c.Address(t, "g1"), key)
		}
		c.Restart(t, "g1", "-from-consul", "*")
		time.Sleep(markInterval)
		if keys, _, err := r.gateway().Keys("", "", nil); err != nil || strings.Contains(fmt.Sprint(keys), "marks") {
			t.Errorf("a gateway with -from-consul '*' lists %v (%v), want no marks", keys, err)
		}
		_, err := r.gateway().DeleteTree("", nil)
		r.must(err)
		for _, id := range c.Nodes() {
			if !r.hasMark(id) {
				t.Fatalf("%s has no mark after a client has deleted all keys", id)
			}
		}
		leave(t, c, "n5")
		c.Kill(t, "n4")
		load.Eventually(t, inprocess.Patience, "n1 knows that n4 is gone", func() error {
			_, err := c.Operate(t, "n1", "remove", "n4")
			return err
		})
		if !r.hasMark("n4") {
			t.Error("a dry run has deleted the mark of n4")
		}
		remove(t, c, "-yes", "n4")
		if r.hasMark("n4") || r.hasMark("n5") || !r.hasMark("n1") {
			t.Errorf("marks: n4 %v, n5 %v, n1 %v, want only that of n1", r.hasMark("n4"), r.hasMark("n5"), r.hasMark("n1"))
		}
	})
}

func TestATokenWithoutAccessToTheMark(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRollback(t, nil, func(r *rollback) {
		var denied atomic.Value // the methods that the agent refuses
		agent := r.Serve(r.t, "s1", http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if strings.Contains(req.URL.Path, "/marks/") && strings.Contains(denied.Load().(string), req.Method) {
				http.Error(w, "Permission denied", http.StatusForbidden)
			} else {
				r.Consul.ServeHTTP(w, req)
			}
		}))
		for id, methods := range map[string]string{"n1": "GET PUT", "n2": "PUT"} {
			denied.Store(methods)
			began := time.Now()
			r.Restart(r.t, id, "CONSUL_HTTP_ADDR="+agent)
			load.Eventually(r.t, inprocess.Patience, id+" serves", func() error {
				return r.Client.Do(r.t.Context(), "GET", r.Address(r.t, id), "/status", nil).Err
			})
			if time.Since(began) >= markInterval/2 {
				r.t.Errorf("without %s, the start takes %v", methods, time.Since(began))
			}
			r.WaitWhole(r.t)
			r.write(id)
			time.Sleep(3 * markInterval)
			log := r.Log(r.t, id)
			if strings.Count(log, "high-water mark") != 1 || !strings.Contains(log, "key:write on its high-water mark") ||
				!strings.Contains(log, highwater.Key("ringkv-node", id)) {
				r.t.Errorf("without %s, want one warning that names the key and the permission:\n%s", methods, log)
			}
			if status := r.Client.Do(r.t.Context(), "GET", r.Address(r.t, id), "/status", nil); !strings.Contains(
				status.Text, "Permission denied") {
				r.t.Errorf("without %s, /status has no refusal: %v", methods, status)
			}
			r.Restart(r.t, id)
		}
	})
}
