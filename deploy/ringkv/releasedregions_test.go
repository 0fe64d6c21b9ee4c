//go:build !smallring

package main

import (
	"archive/zip"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// Two clusters of release 0.9 ran in WithRegionsOf, each with one node. The source had -history-size 1MiB:
//
//	jobs/heartbeat gets 80 values of 20 kB, and jobs/config 8 small ones ─► history is thinned
//	─► app/ is mirrored, and promoted ─► global/ is mirrored into default/, without private/ ─► SIGTERM
//
// The archive has expected.json, and for each cluster its keys in Consul and its data directory without the hints and
// the reserve. Never replace it.
const regionsOf09 = "testdata/regions-1d4ffb03.zip"

// releasedAnswers is what the released clusters answered before they stopped.
type releasedAnswers struct {
	Stopped time.Time
	History map[string]string // the source's responses to point-in-time reads, by path
	Dropped []string          // the paths of those reads that failed with value_dropped
	Mirrors []map[string]any  // the target's checkpoints
}

// withReleasedRegions starts today's programs on an archive's data, at the fake time at which the release stopped.
func withReleasedRegions(t *testing.T, file string, body func(t *testing.T, r *clitest.Regions, want releasedAnswers)) {
	archive, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	var want releasedAnswers
	decodeArchived(t, archive, "expected.json", &want)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		both := map[string]clitest.Region{"source": r.Source, "target": r.Target}
		for name, c := range both {
			stopAll(c)
			replaceState(c, archive, name)
		}
		time.Sleep(time.Until(want.Stopped))
		for _, c := range both {
			startAll(c)
		}
		body(t, r, want)
	})
}

func stopAll(r clitest.Region) {
	for _, name := range slices.Concat(r.Gateways(), r.Nodes()) {
		r.Stop(r.T, name)
	}
}

func startAll(r clitest.Region) {
	for _, name := range slices.Concat(r.Nodes(), r.Gateways()) {
		r.Start(r.T, name)
	}
	r.WaitWhole(r.T)
}

// replaceState gives a stopped cluster the data and the keys in Consul that a folder of the archive has.
func replaceState(r clitest.Region, archive fs.FS, folder string) {
	for _, id := range r.Nodes() {
		r.Wipe(r.T, id)
		data, err := fs.Sub(archive, path.Join(folder, id))
		if err == nil {
			err = os.CopyFS(r.NodeData(id), data)
		}
		if err != nil {
			r.T.Fatal(err)
		}
	}
	consul := r.ConsulClient(r.T, inprocess.ConsulAddress).KV()
	if _, err := consul.DeleteTree("ringkv/", nil); err != nil {
		r.T.Fatal(err)
	}
	var pairs api.KVPairs
	decodeArchived(r.T, archive, path.Join(folder, "consul.json"), &pairs)
	slices.SortFunc(pairs, func(a, b *api.KVPair) int { return cmp.Compare(a.ModifyIndex, b.ModifyIndex) })
	put := func(pair *api.KVPair) (index uint64) {
		if _, err := consul.Put(pair, nil); err != nil {
			r.T.Fatal(err)
		}
		stored, _, err := consul.Get(pair.Key, nil)
		if err != nil {
			r.T.Fatal(err)
		}
		return stored.ModifyIndex
	}
	// The ownership table tells old copies from later writes by their indexes. So placeholders raise Consul's index until
	// each key gets its own one again, unless Consul has passed that.
	var index uint64
	for _, pair := range pairs {
		for index+1 < pair.ModifyIndex {
			index = put(&api.KVPair{Key: pair.Key, Value: fmt.Append(nil, "placeholder ", index)})
		}
		index = put(pair)
	}
}

func decodeArchived(t *testing.T, archive fs.FS, name string, into any) {
	t.Helper()
	text, err := fs.ReadFile(archive, name)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// expectCheckpoints checks that each member of the released checkpoints still has its value.
func expectCheckpoints(r clitest.Region, want releasedAnswers) {
	r.T.Helper()
	var got releasedAnswers
	err := json.Unmarshal(r.Fetch("/mirrors"), &got)
	if err != nil || len(got.Mirrors) != len(want.Mirrors) {
		r.T.Fatalf("the checkpoints are %v (%v), want %v", got.Mirrors, err, want.Mirrors)
	}
	for i, members := range want.Mirrors {
		for name, value := range members {
			if !reflect.DeepEqual(got.Mirrors[i][name], value) {
				r.T.Errorf("%q of %s is %v, want %v", name, members["folder"], got.Mirrors[i][name], value)
			}
		}
	}
}

func TestThinnedHistoryOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf09, func(t *testing.T, r *clitest.Regions, want releasedAnswers) {
		if len(want.History) == 0 || len(want.Dropped) == 0 {
			t.Fatal("the archive lacks kept or dropped values")
		}
		for path, value := range want.History {
			if got := string(r.Source.Fetch(path)); got != value {
				t.Errorf("GET %s = %.40q, want %.40q", path, got, value)
			}
		}
		for _, path := range want.Dropped {
			resp, err := r.Source.HTTP.Get("http://" + r.Source.Addr + path)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close() // it has been read
			if resp.StatusCode != http.StatusGone || !strings.Contains(string(body), "value_dropped") {
				t.Errorf("GET %s: %s: %.200s (%v), want 410 value_dropped", path, resp.Status, body, err)
			}
		}
	})
}

func TestMirrorsOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf09, func(t *testing.T, r *clitest.Regions, want releasedAnswers) {
		expectCheckpoints(r.Target, want)

		// Only a mirror that accepts the checkpoint and its digest may change or delete keys of the copy.
		r.Source.Store(inprocess.Keys{"global/a": "3", "global/b": "", "app/a": "late"})
		r.Mirror(0, "up to date", "-once", "-exclude", "private/", "global/", "default/")
		r.Mirror(1, "app/ is promoted", "app/")
		r.Target.ExpectKeys("", inprocess.Keys{
			"app/a": "1", "default/a": "3", "default/flags": "1", "default/typed": "\x00\xff",
		})
	})
}
