//go:build unix && !smallring

package main

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// Three nodes of release 0.4 ran as processes, with Consul:
//
//	future/plain is written ─► the clock of n3 is a day ahead, and dates five transactions, and with them all later
//	writes of their keys ─► the clock is set right ─► one such key is overwritten twice, and one deleted ─► SIGTERM
//
// The archive has the data directories without their hints, Consul's keys, and expected.json. Never replace it.
const aheadOf04 = "testdata/ahead-9779ff6d.zip"

// Backups and the log have the keys that a release has dated ahead, also once they are written again.
func TestKeysDatedAheadByARelease(t *testing.T) {
	archive, err := zip.OpenReader(aheadOf04)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	var stored struct {
		Stopped time.Time
		Keys    inprocess.Keys
		Ahead   []string // keys that only their transactions have written
	}
	decodeArchived(t, archive, "expected.json", &stored)
	want, ahead := stored.Keys, stored.Ahead
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, empty clitest.Cluster) {
		r := &clitest.Regions{T: t, Target: clitest.Region{Cluster: empty}}
		stopAll(r.Target) // days pass quickly only while nothing runs
		time.Sleep(time.Until(stored.Stopped))
		startAll(r.Target)
		r.Source = r.AddRegion(9001, inprocess.Options{})
		c := r.Source
		stopAll(c)
		replaceState(c, archive, ".")
		startAll(c)
		lead := func(key string) time.Duration { return time.Until(c.Records("future/")[key].Known().Time()) }
		for _, key := range ahead {
			if lead(key) < 12*time.Hour {
				t.Fatalf("%s is dated only %v ahead", key, lead(key))
			}
		}
		expectInBackupAndLog(r, "future/", want)

		c.Put("/kv/"+ahead[0], "", []byte("replaced at once"))
		c.Put("/kv/"+ahead[0], "", []byte("put"))
		c.Send("DELETE", "/kv/"+ahead[1], "", nil)
		committed, _, _, err := c.ConsulClient(t, c.Addr).KV().Txn(api.KVTxnOps{
			{Verb: api.KVSet, Key: ahead[2], Value: []byte("shared")},
			{Verb: api.KVSet, Key: "future/shared", Value: []byte("shared")},
		}, nil)
		if !committed || err != nil {
			t.Fatalf("a transaction with a key that is dated ahead: %v, %v", committed, err)
		}
		c.Put("/kv/future/plain", "", []byte("still today"))
		maps.Copy(want, inprocess.Keys{ahead[0]: "put", ahead[2]: "shared", "future/shared": "shared",
			"future/plain": "still today"})
		delete(want, ahead[1])
		if lead("future/plain") > record.DefaultMaxSkew {
			t.Errorf("another key is dated %v ahead", lead("future/plain"))
		}
		r.Target.Expect(0, "", "restore", expectInBackupAndLog(r, "future/", want))
		r.Target.ExpectKeys("future/", want)
	})
}

// expectInBackupAndLog checks that a new backup of the source, and its log, have exactly these keys in a folder. It
// returns the backup's place.
func expectInBackupAndLog(r *clitest.Regions, folder string, want inprocess.Keys) (place string) {
	r.T.Helper()
	place = r.T.TempDir()
	r.Target.Expect(0, "", "backup", "-gateway", r.Source.URL, place)
	files, _ := filepath.Glob(filepath.Join(place, "*.gz")) // the pattern is valid
	unzipped, err := gzip.NewReader(bytes.NewReader(clitest.ReadFile(r.T, files[0])))
	if err != nil {
		r.T.Fatal(err)
	}
	backup, err := io.ReadAll(unzipped)
	if err != nil {
		r.T.Fatal(err)
	}
	for name, lines := range map[string][]byte{"backup": backup, "log": r.Source.Fetch("/log/" + folder + "?values=100")} {
		got := inprocess.Keys{}
		for line := range bytes.Lines(lines) {
			var change struct{ Key, Value, Change string }
			if err := json.Unmarshal(line, &change); err != nil {
				r.T.Fatal(err)
			}
			if change.Change == "delete" {
				delete(got, change.Key)
			} else if strings.HasPrefix(change.Key, folder) {
				got[change.Key] = change.Value
			}
		}
		if err := want.Differences(got); err != nil {
			r.T.Errorf("the %s: %v", name, err)
		}
	}
	return place
}
