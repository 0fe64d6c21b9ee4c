//go:build !smallring

package main

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// A node of release 0.12 ran as a process, with the stand-in for Consul:
//
//	app/ gets three rounds of puts, a transaction and a deletion ─► a session acquires locks/held ─► backupsOf012 ─► SIGTERM
//
// The archive has the same layout as regionsOf09, without a target. Never replace it.
var stopped012 = stoppedRelease{"testdata/locked-d3cb8ad0.zip", clitest.OneNode}

// Two clusters of release 0.13 ran as processes, with the stand-in for Consul. Their upgrade was final. The source had three
// nodes and three gateways, and the target one of each:
//
//	source: app/ is written ─► backups ─► two more rounds with reasons, a transaction and a deletion ─► clients race for
//	race/early/ ─► n3 joins and backfills, and n0 leaves ─► they race for race/late/ ─► a session acquires locks/held
//	─► backups ─► SIGTERM
//
//	target: app/ is mirrored into copy/ ─► finished/ is adopted, and finished/sub/ finished ─► returned/ is adopted,
//	written and released ─► SIGTERM
//
// The log of race/ had exactly the acknowledged writes. The backups are backupsOf013. The archive has the same layout as
// regionsOf09. Never replace it.
var stopped013 = stoppedRelease{"testdata/regions-1be70d35.zip", inprocess.Options{}}

// A stoppedRelease is an archive, and the shape of its source cluster.
type stoppedRelease struct {
	file   string
	source inprocess.Options
}

// stoppedAnswers is what the clusters of a stoppedRelease answered before they stopped.
type stoppedAnswers struct {
	releasedAnswers
	Session string      // the holder of locks/held
	Pairs   api.KVPairs // all keys of the source
	Between string      // the time after the second round of writes
	Log     string      // the output of ringkv log -from PLACE -json app/
}

// withStoppedRelease is withReleasedRegions for a source whose Consul still has the session of its lock. The target is
// empty unless the archive has one.
func withStoppedRelease(t *testing.T, s stoppedRelease, body func(t *testing.T, r *clitest.Regions, want stoppedAnswers)) {
	archive, err := zip.OpenReader(s.file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	var want stoppedAnswers
	decodeArchived(t, archive, "expected.json", &want)
	clitest.WithRegionsOf(t, s.source, clitest.OneNode, func(t *testing.T, r *clitest.Regions) {
		stopAll(r.Source)
		stopAll(r.Target)
		replaceState(r.Source, archive, "source")
		if _, err := fs.Stat(archive, "target"); err == nil {
			replaceState(r.Target, archive, "target")
		}
		time.Sleep(time.Until(want.Stopped))
		for id := ""; id != want.Session; { // the stand-in numbers its sessions
			id = newSession(r.Source)
			if id > want.Session {
				t.Fatalf("Consul's sessions have passed %s", want.Session)
			}
		}
		startAll(r.Source)
		startAll(r.Target)
		body(t, r, want)
	})
}

func newSession(r clitest.Region) string {
	r.T.Helper()
	id, _, err := r.ConsulClient(r.T, inprocess.ConsulAddress).Session().CreateNoChecks(nil, nil)
	if err != nil {
		r.T.Fatal(err)
	}
	return id
}

// expectReleasedLines compares two texts of JSON lines. An object may have gained members since the release.
func expectReleasedLines(t *testing.T, what, got, want string) {
	t.Helper()
	isSame := func(got, want string) bool {
		var gotObject, wantObject map[string]any
		if json.Unmarshal([]byte(got), &gotObject) != nil || json.Unmarshal([]byte(want), &wantObject) != nil {
			return false
		}
		for name, value := range wantObject {
			if !reflect.DeepEqual(gotObject[name], value) {
				return false
			}
		}
		return true
	}
	if want == "" || !slices.EqualFunc(slices.Collect(strings.Lines(got)), slices.Collect(strings.Lines(want)), isSame) {
		t.Errorf("%s is\n%s\nwant\n%s", what, got, want)
	}
}

// expectReleasedState checks the keys with their indexes and locks, the point-in-time reads, and the logs.
func expectReleasedState(r clitest.Region, want stoppedAnswers) {
	r.T.Helper()
	if len(want.Pairs) == 0 || len(want.History) == 0 {
		r.T.Fatal("the archive has no keys or no history")
	}
	const all = "/v1/kv/?recurse"
	var pairs api.KVPairs
	if text := r.Fetch(all); json.Unmarshal(text, &pairs) != nil || !reflect.DeepEqual(pairs, want.Pairs) {
		r.T.Errorf("GET %s = %s, want the Pairs of expected.json", all, text)
	}
	for path, lines := range want.History {
		expectReleasedLines(r.T, "GET "+path, string(r.Fetch(path)), lines)
	}
}

func TestAStoppedClusterOfARelease(t *testing.T) {
	for name, release := range map[string]stoppedRelease{"0.12": stopped012, "0.13": stopped013} {
		t.Run(name, func(t *testing.T) { withStoppedRelease(t, release, goOnAfterRelease) })
	}
}

func goOnAfterRelease(t *testing.T, r *clitest.Regions, want stoppedAnswers) {
	time.Sleep(2 * time.Minute) // the upgrade becomes final, and the nodes would free a lock without a session
	expectReleasedState(r.Source, want)

	kv := r.Source.ConsulClient(t, r.Source.Addr).KV()
	get := func(key string) *api.KVPair {
		t.Helper()
		pair, _, err := kv.Get(key, nil)
		if pair == nil {
			t.Fatalf("%s is missing (%v)", key, err)
		}
		return pair
	}
	created := get("app/config").CreateIndex
	r.Source.Put("/v1/kv/app/config", "", []byte("today"))
	if got := get("app/config"); got.CreateIndex != created {
		t.Errorf("after a PUT, app/config is %+v, want the CreateIndex %d", got, created)
	}

	rival := &api.KVPair{Key: "locks/held", Session: newSession(r.Source)}
	if held, _, err := kv.Acquire(rival, nil); held || err != nil || get(rival.Key).Session != want.Session {
		t.Fatalf("?acquire by a second session = %v, %v, and the lock is %+v", held, err, get(rival.Key))
	}
	if _, err := r.Source.ConsulClient(t, inprocess.ConsulAddress).Session().Destroy(want.Session, nil); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Minute)
	if held, _, err := kv.Acquire(rival, nil); !held || get(rival.Key).LockIndex != 2 {
		t.Errorf("after the holder's end, ?acquire = %v, %v, and the lock is %+v", held, err, get(rival.Key))
	}
}

// The other tests prove nothing about these members unless the archive has them.
func TestTheSampleOfFormat6HasItsNewMembers(t *testing.T) {
	archive, err := zip.OpenReader(stopped013.file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	for files, members := range map[string][]string{
		"source/*/segment-*": {`"format":6`, `"void":true`, `"old":true`, `"created":`},
		"source/*/past-*":    {`"format":6`, `"void":true`},
		"target/*/segment-*": {".ringkv/writers/marks/", ".ringkv/writers/finished-folders"},
		"expected.json":      {`\"by\":`, `\"reason\":`, `"bookmark":`},
	} {
		var text []byte
		names, _ := fs.Glob(archive, files) // the patterns are valid
		for _, name := range names {
			part, err := fs.ReadFile(archive, name)
			if err != nil {
				t.Fatal(err)
			}
			text = append(text, part...)
		}
		for _, member := range members {
			if !bytes.Contains(text, []byte(member)) {
				t.Errorf("%s has no %s", files, member)
			}
		}
	}
}

// In the end, every node has only what it has backfilled from the released voids and old lines.
func TestRacesOfAReleaseOutlastNewDisks(t *testing.T) {
	withStoppedRelease(t, stopped013, func(t *testing.T, r *clitest.Regions, want stoppedAnswers) {
		for _, id := range r.Source.Nodes() {
			r.Source.Kill(t, id)
			r.Source.Wipe(t, id)
			r.Source.Start(t, id)
			r.Source.WaitWhole(t)
			time.Sleep(time.Minute) // for the backfill
		}
		expectReleasedState(r.Source, want)
	})
}

func TestABookmarkedMirrorOfARelease(t *testing.T) {
	withStoppedRelease(t, stopped013, func(t *testing.T, r *clitest.Regions, want stoppedAnswers) {
		expectCheckpoints(r.Target, want.releasedAnswers)
		r.Source.Store(inprocess.Keys{"app/a": "3", "app/b": ""})
		r.Mirror(0, "up to date", "-once", "app/", "copy/")
		r.Target.ExpectKeys("copy/", inprocess.Keys{
			"copy/a": "3", "copy/config": "three", "copy/flagged": "\x00\xff", "copy/typed": "{}",
		})
	})
}

func TestMarksAndFinishedFoldersOfARelease(t *testing.T) {
	withStoppedRelease(t, stopped013, func(t *testing.T, r *clitest.Regions, _ stoppedAnswers) {
		r.Target.Restart(t, "g1", "-from-consul", "finished/,returned/")
		r.Target.WaitWhole(t)
		consul := r.Target.ConsulClient(t, inprocess.ConsulAddress).KV()

		// Only the marks tell ringkv's old copies of these keys from writes that nobody has seen, which an adoption names.
		if _, err := consul.Put(&api.KVPair{Key: "returned/a", Value: []byte("3")}, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := consul.Delete("returned/new", nil); err != nil {
			t.Fatal(err)
		}
		status, _, errs := r.Target.Ringkv("adopt", "-yes", "returned/")
		if status != 0 || strings.Contains(errs, "returned/new") {
			t.Errorf("the adoption ends with %d, want 0 and no warning about a key:\n%s", status, errs)
		}
		r.Target.ExpectKeys("returned/", inprocess.Keys{"returned/a": "3", "returned/b": "1"})

		// Only the list of finished folders tells the deletion of finished/sub/b from this one.
		if _, err := consul.Delete("finished/a", nil); err != nil {
			t.Fatal(err)
		}
		var report struct {
			Deleted []string `json:"deleted_in_consul"`
		}
		text := r.Target.Fetch("/folders")
		if err := json.Unmarshal(text, &report); err != nil || !slices.Equal(report.Deleted, []string{"finished/a"}) {
			t.Errorf("the report is %s (%v), want only the deletion of finished/a", text, err)
		}
	})
}
