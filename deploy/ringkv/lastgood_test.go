//go:build unix

package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

const lastGood = "ringkv-19990102T000000Z.jsonl.gz"

func backupOf04(keys int) []byte {
	var file bytes.Buffer
	zipped := gzip.NewWriter(&file)
	for i := range keys {
		fmt.Fprintf(zipped, `{"key":"app/%04d","value":"v","version":"0006e3567d8ee%03x-0000000000000002"}`+"\n", i, i)
	}
	_ = zipped.Close()
	return file.Bytes()
}

// rebuiltCluster has one key, and remembers its last backup.
func rebuiltCluster(id string) script {
	note := ""
	return func(r *http.Request, body string) (int, io.Reader) {
		switch {
		case r.URL.Path == "/status":
			return 200, strings.NewReader(`{"cluster":"` + id + `"}`)
		case r.URL.Path == "/kv/"+record.BackupKey && (body != "" || note != ""):
			note = cmp.Or(body, note)
			return 200, strings.NewReader(note)
		}
		return oneKey(new(int))(r, body)
	}
}

func TestTheLastGoodBackupOfASmallClusterStays(t *testing.T) {
	for _, how := range []string{"plain", "second place", "damaged newest", "second loss"} {
		for _, keys := range []int{3, 300} {
			dir, said, cluster := t.TempDir(), hints(t), rebuiltCluster("0123456789abcdef")
			writeFile(t, filepath.Join(dir, lastGood), backupOf04(keys))
			backUp := func(ahead time.Duration, args ...string) {
				if _, _, err := playOver(t, clockedGateway{cluster, ahead}, backupCommand, args...); err != nil {
					t.Fatal(err)
				}
			}
			switch how {
			case "second place":
				backUp(0, t.TempDir())
			case "damaged newest":
				writeFile(t, filepath.Join(dir, "ringkv-19990103T000000Z.jsonl.gz"), backupOf04(keys)[:backupLen(keys)-4])
			case "second loss":
				backUp(-time.Hour, "-keep-days", "7", dir)
				cluster = rebuiltCluster("fedcba9876543210")
			}
			backUp(0, "-keep-days", "7", dir)
			said()
			_, _, err := play(t, restoreCommand, []string{"-check", dir}, cluster)
			stays, doubt := slices.Contains(filesIn(dir), lastGood), said()
			if !stays || !strings.Contains(doubt, lastGood) {
				t.Errorf("%s, %d keys in %d bytes against 1 in %d: stays %v, restore says %.30q (%v)", how, keys, backupLen(keys),
					len(readFile(t, filepath.Join(dir, noonBackup))), stays, doubt, err)
			}
		}
	}
}

func backupLen(keys int) int { return len(backupOf04(keys)) }

// The cluster was lost, had got back a tenth of its keys, and was lost again.
func TestTheLastGoodBackupOutlastsASecondLoss(t *testing.T) {
	const partial = "ringkv-19990103T000000Z.jsonl.gz"
	dir, said := t.TempDir(), hints(t)
	for name, keys := range map[string]int{oldBackup: 300, lastGood: 300, partial: 30} {
		writeFile(t, filepath.Join(dir, name), backupOf04(keys))
	}
	_, _, err := play(t, backupCommand, []string{"-keep-days", "7", dir}, rebuiltCluster("third"))
	if got := filesIn(dir); err != nil || !slices.Equal(got, []string{lastGood, partial, noonBackup}) ||
		!strings.Contains(said(), "keeping "+lastGood) {
		t.Errorf("the folder has %q (%v)", got, err)
	}
	_, _, err = play(t, restoreCommand, []string{"-check", dir}, nil)
	if text := said(); err != nil || !strings.Contains(text, lastGood) || strings.Count(text, partial) != 1 {
		t.Errorf("restore says %q (%v)", text, err)
	}
}

// By this machine's clock, both the last good backup and the newest lie in the future.
func TestAWrongClockHidesNoLargerBackup(t *testing.T) {
	const good, newest = "ringkv-20000102T000000Z.jsonl.gz", "ringkv-20000103T000000Z.jsonl.gz"
	dir, said := t.TempDir(), hints(t)
	for name, keys := range map[string]int{oldBackup: 300, good: 300, newest: 1} {
		writeFile(t, filepath.Join(dir, name), backupOf04(keys))
	}
	_, _, err := play(t, restoreCommand, []string{"-check", dir}, nil)
	if text := said(); err != nil || !strings.Contains(text, "half as large as "+good) {
		t.Errorf("restore says %q (%v)", text, err)
	}
}

func TestAnExportInGzipDoesNotPassForABackup(t *testing.T) {
	const levelOffset, best, osOffset, unix = 8, 2, 9, 3
	byGzip, byPython := backupOf04(3), backupOf04(3)
	byGzip[osOffset], byPython[levelOffset] = unix, best
	said, path := hints(t), filepath.Join(t.TempDir(), lastGood)
	for file, warns := range map[string]bool{string(byGzip): true, string(byPython): true,
		string(readFile(t, backupsOf04+"/plain/ringkv-20261227T115116Z.jsonl.gz")): false} {
		writeFile(t, path, []byte(file))
		_, _, err := play(t, restoreCommand, []string{"-check", path}, nil)
		if text := said(); err != nil || strings.Contains(text, "not written by ringkv backup") != warns {
			t.Errorf("restore says %q (%v), want a warning: %t", text, err, warns)
		}
	}
}
