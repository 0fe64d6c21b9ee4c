//go:build !smallring

package offline

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/repair"
	"ringkv/node/replica"
)

// The cluster of 9779ff6d ran with Consul's ACLs, -trust none and -from-consul. Its nodes were built
// with -tags faults, for segments of 64 KiB, so that a few writes lead to a compaction:
//
//	two tokens write app/ and lock locks/ ─► adopt, release ─► compaction ─► more writes ─► backups
//	─► a restart ─► 24 transactions on transfers/ ─► kill -9 of the gateway, then of the nodes
//
// The kill left pending records on all nodes, of transactions with a decision and without one.
// expected.json is what that release served from a copy of the directories, once it had resolved them.
// logs.json has its responses to requests for /log/, from before the backups.
const (
	withLocks         = "9779ff6d"
	interruptedFolder = "transfers/"
)

// A runningCluster is today's replicas on the data directories of a release, and a coordinator.
type runningCluster struct {
	*coordinator.Coordinator
	view     *placement.View
	replicas map[string]*replica.Replica
	expected map[string]expectation
	archive  string // the directory that it was unpacked into
}

// runReleased calls test in fake time, a day after the release ran. So the history and the notes about
// its authors are within their retention, whatever today's date is.
func runReleased(t *testing.T, release string, test func(*testing.T, *runningCluster)) {
	dirs, expected := unpack(t, release)
	written, err := record.ParseVersion(expected["locks/held"].Version)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(written.Time().Add(24 * time.Hour)))
		c := &runningCluster{view: viewOf(t, dirs[0]), replicas: map[string]*replica.Replica{},
			expected: expected, archive: filepath.Dir(dirs[0])}
		for _, dir := range dirs {
			id, r := openReplica(t, dir, c.view)
			c.replicas[id] = r
			background(t, r.Run)
		}
		c.Coordinator, err = coordinator.New(func() *placement.View { return c.view }, c,
			record.NewClock(time.Now, 1, record.DefaultMaxSkew), coordinator.Options{})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the replicas have found their locks and pending records
		test(t, c)
	})
}

// background runs f until the test ends.
func background(t *testing.T, f func(context.Context) error) {
	var running sync.WaitGroup
	running.Go(func() {
		if err := f(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
}

// Send implements coordinator.Peers.
func (c *runningCluster) Send(node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	c.replicas[node].Handle(req, func(resp wire.Response) { to <- wire.Reply{Node: node, Response: resp} })
}

// Silent implements coordinator.Peers.
func (c *runningCluster) Silent(string) bool { return false }

func (*runningCluster) Unheard(string) time.Duration   { return 0 }
func (*runningCluster) RoundTrip(string) time.Duration { return 0 }
func (*runningCluster) AwaitsLarge(string) bool        { return false }
func (*runningCluster) OnStop(func(string, wire.Stop)) {}

// checkValues reads all keys from a quorum.
func (c *runningCluster) checkValues(t *testing.T) {
	t.Helper()
	got := map[string]record.Record{}
	for key := range c.expected {
		rec, err := c.Get(t.Context(), key, coordinator.ReadOptions{})
		if err != nil {
			t.Fatalf("read %q: %v", key, err)
		}
		if rec.Exists() {
			got[key] = rec
		}
	}
	compare(t, got, c.expected)
}

// checkInterrupted expects each node to know of pending records with a decision and without one.
func (c *runningCluster) checkInterrupted(t *testing.T) {
	t.Helper()
	for id, r := range c.replicas {
		pending := map[record.Verdict]int{}
		for _, u := range r.Locked().Unfinished() {
			decision, _, err := r.Store().Get(record.DecisionKey(u.Transaction))
			if err != nil {
				t.Fatal(err)
			}
			if !record.IsDecisionKey(u.Key) {
				pending[record.VerdictOf(u.Transaction, decision)]++
			}
		}
		if pending[record.Committed] == 0 || pending[record.Undecided] == 0 {
			t.Fatalf("%s has %d pending records of committed transactions and %d of undecided ones, want both",
				id, pending[record.Committed], pending[record.Undecided])
		}
	}
}

func TestReadsResolveTransactionsOfReleasedVersions(t *testing.T) {
	runReleased(t, withLocks, func(t *testing.T, c *runningCluster) {
		c.checkInterrupted(t)
		c.checkValues(t)
	})
}

func TestNodesFinishTransactionsOfReleasedVersions(t *testing.T) {
	runReleased(t, withLocks, func(t *testing.T, c *runningCluster) {
		c.checkInterrupted(t)
		for _, r := range c.replicas {
			background(t, func(ctx context.Context) error {
				return repair.FinishTransactions(ctx, r, c.Coordinator)
			})
		}
		time.Sleep(time.Minute) // fake time
		for id, r := range c.replicas {
			if left := r.Locked().Unfinished(); len(left) > 0 {
				t.Errorf("after a minute, %s still has %v", id, left)
			}
		}
		c.checkValues(t)
	})
}

// Each node has to know the holders, so that it frees their locks when their sessions end. It also has
// to know what a session asked for, since Consul forgets that with the session.
func TestLocksOfReleasedVersions(t *testing.T) {
	runReleased(t, withLocks, func(t *testing.T, c *runningCluster) {
		want := map[string]record.Lock{
			"locks/held":          {Index: 1, Delay: 15 * time.Second},
			"locks/late":          {Index: 1, Delay: 15 * time.Second},
			"locks/second-holder": {Index: 2, Delay: 15 * time.Second},
			"locks/ephemeral":     {Index: 1, Delay: 2 * time.Second, Delete: true},
		}
		for key, lock := range want {
			lock.Session = c.expected[key].Session
			want[key] = lock
		}
		for id, r := range c.replicas {
			holders, got := map[string]string{}, map[string]record.Lock{}
			r.Locked().Each(func(key, session string) { holders[key] = session })
			for key, session := range holders {
				rec, _, err := r.Store().Get(key)
				if err != nil || rec.Holder() != session {
					t.Fatalf("%s has %s as %+v, %v, and takes %s for its holder", id, key, rec, err, session)
				}
				got[key] = *rec.Lock
			}
			if !maps.Equal(got, want) {
				t.Errorf("%s has the locks %+v, want %+v", id, got, want)
			}
		}
	})
}

// Today's /log/ has the lines that the release showed, with their authors. They may have gained members.
func TestAuthorsOfReleasedVersions(t *testing.T) {
	runReleased(t, withLocks, func(t *testing.T, c *runningCluster) {
		var logs map[string][]map[string]any
		readJSON(t, filepath.Join(c.archive, "logs.json"), &logs)
		router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		httpapi.MountKV(router, authz.NewStore(c.Coordinator), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 8 << 20})
		history.Mount(router, authz.NewStore(c.Coordinator), c.history(), history.Options{Notes: c.Coordinator})
		authors := map[any]bool{}
		for path, want := range logs {
			got := getLines(t, router, path)
			if len(got) != len(want) {
				t.Fatalf("%s has %d lines, want %d: %v", path, len(got), len(want), got)
			}
			for i, line := range want {
				if !hasMembers(got[i], line) {
					t.Errorf("%s has %v, want %v", path, got[i], line)
				}
				if by, ok := got[i]["by"].(map[string]any); ok {
					authors[by["description"]] = true
				}
			}
		}
		if !authors["deploy-bot"] || !authors[`on-call "é"`] {
			t.Errorf("the logs name %v, want both tokens", authors)
		}
	})
}

// getLines returns the JSON lines of a response.
func getLines(t *testing.T, router *httpapi.Router, path string) (lines []map[string]any) {
	t.Helper()
	w := httptest.NewRecorder()
	router.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost"+path, nil))
	if w.Code != 200 {
		t.Fatalf("GET %s: %d %s", path, w.Code, w.Body)
	}
	for in := json.NewDecoder(w.Body); in.More(); {
		var line map[string]any
		if err := in.Decode(&line); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, line)
	}
	return lines
}

// hasMembers reports whether the JSON value got is want, apart from further members of objects.
func hasMembers(got, want any) bool {
	if items, isArray := want.([]any); isArray {
		array, ok := got.([]any)
		return ok && slices.EqualFunc(array, items, hasMembers)
	}
	members, isObject := want.(map[string]any)
	if !isObject {
		return reflect.DeepEqual(got, want)
	}
	object, _ := got.(map[string]any)
	for name, member := range members {
		if !hasMembers(object[name], member) {
			return false
		}
	}
	return true
}

// Only gateways can decode the table of folders. Package migration does that with the file named here.
func TestFolderTableOfReleasedVersions(t *testing.T) {
	for _, release := range []string{withLocks, withClusterID, withReserve} {
		want := string(readFile(t, "../../gateway/migration/testdata/"+release+".json"))
		runReleased(t, release, func(t *testing.T, c *runningCluster) {
			rec, err := c.Get(t.Context(), record.FoldersKey, coordinator.ReadOptions{})
			if err != nil || string(rec.Value) != strings.TrimSpace(want) {
				t.Errorf("%s of %s = %s, %v, want %s", record.FoldersKey, release, rec.Value, err, want)
			}
		})
	}
}
