//go:build !smallring

package offline

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/mtls"
	"ringkv/gateway/auth/peerauth"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// The cluster of 3b7a25c ran with Consul and -trust, and took three rounds of writes:
//
//	round 1 ─► n3 joins, n0 leaves ─► round 2 ─► 66 MiB to "filler", compaction ─► round 3
//
// So its history lies in backfilled files, in compacted segments and in the active segment.
// Beside expected.json, the archive has changes.json, every acknowledged change except those of
// "filler", and public-keys.json, the hash of each node's TLS key as Consul listed it.

// A change is an entry of changes.json.
type change struct {
	Key     string
	Version record.Version
	Deleted bool
	Value   []byte `json:"value_base64"`
	Type    string
	Flags   uint64
	Expires int64
}

func (c change) is(l asof.Line) bool {
	known := record.Record{Version: l.Version, Origin: l.Origin}.Known()
	return c.Key == l.Key && c.Version == known && c.Deleted == l.Deleted && !l.Damaged &&
		string(c.Value) == string(l.Value) && c.Type == string(l.Type) && c.Flags == l.Flags &&
		c.Expires == l.Expires
}

func TestHistoryAndTLSKeysOfReleasedVersions(t *testing.T) {
	dirs, _ := unpack(t, "3b7a25c")
	var changes []change
	var publicKeys map[string]string
	readJSON(t, filepath.Join(dirs[0], "../changes.json"), &changes)
	readJSON(t, filepath.Join(dirs[0], "../public-keys.json"), &publicKeys)
	if len(changes) < 100 || len(publicKeys) != len(dirs) {
		t.Fatalf("the archive has %d changes and %d public keys", len(changes), len(publicKeys))
	}
	for _, dir := range dirs {
		checkTLSKeys(t, dir, publicKeys)
	}
	// The fake clock is set to six days after the first change. So the history is within the default
	// retention, whatever today's date is.
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(changes[0].Version.Time().Add(6 * 24 * time.Hour)))
		view := viewOf(t, dirs[0])
		replicas := map[string]*replica.Replica{}
		for _, dir := range dirs {
			id, r := openReplica(t, dir, view)
			replicas[id] = r
		}
		for id, r := range replicas { // each alone, since a quorum would hide what one has lost
			checkLog(t, id, r, view, changes)
		}
		checkPointInTimeReads(t, replicas, view, changes)
	})
}

// checkLog expects a node to have every change, and no other.
func checkLog(t *testing.T, id string, r *replica.Replica, view *placement.View, want []change) {
	t.Helper()
	var lines []asof.Line
	q := asof.Query{From: want[0].Version, To: record.At(time.Now()), Values: true,
		Largest: 512 << 10, Most: 1000, Placement: view.Generation()}
	for range 1000 {
		a, err := r.Past(t.Context(), q)
		if err != nil {
			t.Fatalf("%s: %v", id, err)
		}
		if !a.Same || len(a.Others)+len(a.Late) > 0 || a.Since.After(q.From.Time()) {
			t.Fatalf("%s has history since %v, later for %d slots and none for %d; want all since %v",
				id, a.Since, len(a.Late), len(a.Others), q.From.Time())
		}
		if lines = append(lines, a.Lines...); a.Next == nil {
			break
		}
		q.After = *a.Next
	}
	for _, c := range want {
		if !slices.ContainsFunc(lines, c.is) {
			t.Errorf("%s lacks the change of %.40q at %v", id, c.Key, c.Version)
		}
	}
	for _, l := range lines {
		// A failed condition on a missing key stores a tombstone, which is no change.
		if l.Key != "filler" && !l.Deleted &&
			!slices.ContainsFunc(want, func(c change) bool { return c.is(l) }) {
			t.Errorf("%s has a value of %.40q at %v that nobody stored", id, l.Key, l.Version)
		}
	}
}

// checkPointInTimeReads reads each key as of each of its changes, as a gateway does for /at/.
func checkPointInTimeReads(
	t *testing.T, replicas map[string]*replica.Replica, view *placement.View, want []change,
) {
	t.Helper()
	source := historyquery.Nodes{View: func() *placement.View { return view }, Timeout: time.Minute,
		Random: rand.Float64,
		Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			return replicas[m.ID].Past(ctx, q)
		}}
	for _, c := range want {
		lines, _, err := source.Changes(t.Context(),
			asof.Query{Key: c.Key, From: c.Version, To: c.Version, Values: true, Most: 10})
		if err != nil || len(lines) != 1 || !c.is(lines[0]) {
			t.Errorf("%.40q at %v = %.60v, %v, want %.60v", c.Key, c.Version, lines, err, c)
		}
	}
}

// checkTLSKeys expects a node to keep its identity, and to know its peers without Consul.
func checkTLSKeys(t *testing.T, dir string, publicKeys map[string]string) {
	t.Helper()
	own, err := mtls.Parse(readFile(t, filepath.Join(dir, "tls.key")))
	if want := publicKeys[strings.Replace(filepath.Base(dir), "node", "n", 1)]; err != nil ||
		own.Hash != want {
		t.Fatalf("tls.key in %s is not that of %s (%v)", dir, want, err)
	}
	saved := savedCallers(readFile(t, filepath.Join(dir, "callers.json")))
	for key := range maps.Values(publicKeys) {
		if c := peerauth.New(peerauth.Options{Own: key, Memory: saved}); !c.IsListed() {
			t.Errorf("callers.json in %s doesn't list %s", dir, key)
		}
	}
}

// savedCallers is a read-only peerauth.Memory.
type savedCallers []byte

func (s savedCallers) Load() ([]byte, error) { return s, nil }
func (s savedCallers) Save([]byte) error     { return errors.ErrUnsupported }

// viewOf returns the placement that a node has saved, with all of its nodes healthy.
func viewOf(t *testing.T, dir string) *placement.View {
	t.Helper()
	doc, err := placement.Parse(readFile(t, filepath.Join(dir, "placement.json")))
	if err != nil {
		t.Fatal(err)
	}
	var healthy placement.Snapshot
	for _, n := range doc.Nodes {
		healthy.Members = append(healthy.Members, placement.Member{
			ID: n.ID, Weight: n.Weight, Addr: n.ID, Disk: n.Disk})
	}
	view, err := placementtest.NewView(doc, &healthy)
	if err != nil {
		t.Fatal(err)
	}
	return view
}

// openReplica opens a data directory with the default retention, and runs the maintenance that
// follows a start.
func openReplica(t *testing.T, path string, view *placement.View) (id string, r *replica.Replica) {
	t.Helper()
	dir, err := datadir.Open(path, "")
	if err != nil {
		t.Fatal(err)
	}
	who := dir.Identity()
	s, err := jsonstore.Open(dir.Disk(), jsonstore.Options{Node: who.Node, Disk: who.Disk,
		Manual: true, History: 7 * 24 * time.Hour, HistoryBytes: 10 << 30, HistoryBegan: who.History})
	if err != nil {
		t.Fatal(errors.Join(err, dir.Close()))
	}
	t.Cleanup(func() {
		if err := errors.Join(s.Close(), dir.Close()); err != nil {
			t.Error(err)
		}
	})
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	r, err = replica.New(s, replica.Options{ID: who.Node, Disk: who.Disk,
		View: func() *placement.View { return view }})
	if err != nil {
		t.Fatal(err)
	}
	return who.Node, r
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func readJSON(t *testing.T, path string, into any) {
	t.Helper()
	if err := json.Unmarshal(readFile(t, path), into); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}
