//go:build unix

package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/internal/clitest"
)

// Each folder has backups that a release made of a cluster with held locks, a table of folders and notes
// about authors, none of which belongs in a backup. export.jsonl is what that cluster exported at the
// same time. They have a manifest from 0.5 on, and those of 0.5 a key that -consul-keys shadowed. The
// cluster of 0.11 had no table. Never replace them: every later version restores them.
const (
	backupsOf04  = "testdata/backups/9779ff6d"
	backupsOf05  = "testdata/backups/262088aa"
	backupsOf06  = "testdata/backups/33f96a0e"
	backupsOf011 = "testdata/backups/a0ec7cda"
)

const shadowedOf05 = `{"key":"pinned/shadowed","value":"in ringkv"}` + "\n"

func TestRestoreOfAReleasedCluster(t *testing.T) {
	t.Run("0.4", func(t *testing.T) { restoreReleased(t, backupsOf04) })
	t.Run("0.5", func(t *testing.T) { restoreReleased(t, backupsOf05) })
	t.Run("0.6", func(t *testing.T) { restoreReleased(t, backupsOf06) })
	t.Run("0.11", func(t *testing.T) { restoreReleased(t, backupsOf011) })
}

func restoreReleased(t *testing.T, dir string) {
	versions := regexp.MustCompile(`,"version":"[0-9a-f-]+"`) // restored keys get new ones
	want := versions.ReplaceAllString(string(clitest.ReadFile(t, filepath.Join(dir, "export.jsonl"))), "")
	want = strings.Replace(want, shadowedOf05, "", 1)
	stored := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", strings.Count(want, "\n"))
	for place, command := range map[string][]string{
		"plain":     {"restore"},
		"encrypted": {"restore", "-identity", "testdata/backups/identity.txt"},
	} {
		t.Run(place, func(t *testing.T) {
			clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
				c.ExpectExactly(0, stored, "", append(command, filepath.Join(dir, place))...)
				status, lines, errs := c.Ringkv("export")
				if got := versions.ReplaceAllString(lines, ""); status != 0 || got != want {
					t.Errorf("the export ends with %d %s, and has\n%s\nwant\n%s", status, errs, got, want)
				}
			})
		})
	}
}

func TestShadowedKeysOfABackupAreSkipped(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(backupsOf05, "plain", "*"))
	backup := files[len(files)-1]
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		const skipped = "skipped pinned/shadowed: when the backup was made"
		c.Expect(0, skipped, "restore", backup)
		c.Expect(1, "no key", "get", "pinned/shadowed")
		c.Expect(1, skipped, "restore", "-only", "pinned/", backup)

		c.Expect(0, "", "put", "pinned/shadowed", "live")
		c.Expect(0, "", "put", "pinned/new", "live")
		c.Expect(0, skipped, "restore", "-replace", "-delete", "-yes", backup)
		c.Expect(0, skipped, "import", "-replace", backup)
		c.Expect(0, "live", "get", "pinned/shadowed")
		c.Expect(0, "live", "get", "pinned/new")

		// The message names this way to the value.
		zipped, err := gzip.NewReader(bytes.NewReader(clitest.ReadFile(t, backup)))
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(zipped)
		if err != nil {
			t.Fatal(err)
		}
		lines := filepath.Join(t.TempDir(), "lines")
		clitest.WriteFile(t, lines, text)
		c.Expect(0, "", "import", "-replace", lines)
		c.Expect(0, "in ringkv", "get", "pinned/shadowed")
	})
}

// The file is what release 0.7 printed for the same rollout. Never replace it. The object may gain members.
func TestRolloutsPrintsTheJSONOfARelease(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		decode := func(line string) (object map[string]any) {
			if err := json.Unmarshal([]byte(line), &object); err != nil || strings.Count(line, "\n") != 1 {
				t.Fatalf("%q isn't one line of JSON (%v)", line, err)
			}
			return object
		}
		want := decode(string(clitest.ReadFile(t, "testdata/rollouts-acfa3fe3.json")))
		c.Send("POST", "/rollouts/app/", "", []byte(`{"service":"web","machines":["m1","m2","m3","m4"],`+
			`"waves":[1,1,2],"change":{"keys":[{"key":"app/added","value":"new"}]}}`))
		id, _ := decode(c.Expect(0, "", "rollouts", "-json"))["id"].(string)
		c.Put("/rollouts/app/?id="+id, "", []byte(`{"reached":2,"held":1}`))
		got := decode(c.Expect(0, "", "rollouts", "-json"))
		began, err := time.Parse(time.RFC3339, fmt.Sprint(got["began"]))
		if err != nil || time.Since(began).Abs() > time.Minute {
			t.Errorf("the rollout began at %v (%v), want just now", got["began"], err)
		}
		want["id"], want["began"] = id, got["began"]
		for name, value := range want {
			if !reflect.DeepEqual(got[name], value) {
				t.Errorf("%q is %v, want %v", name, got[name], value)
			}
		}
	})
}

func TestAnExportInGzipDoesNotPassForABackup(t *testing.T) {
	const levelOffset, best, osOffset, unix = 8, 2, 9, 3
	byGzip, byPython := clitest.BackupOf04(3), clitest.BackupOf04(3)
	byGzip[osOffset], byPython[levelOffset] = unix, best
	said, path := clitest.Hints(t), filepath.Join(t.TempDir(), clitest.LastGood)
	for file, warns := range map[string]bool{string(byGzip): true, string(byPython): true,
		string(clitest.ReadFile(t, backupsOf04+"/plain/ringkv-20261227T115116Z.jsonl.gz")): false} {
		clitest.WriteFile(t, path, []byte(file))
		_, _, err := clitest.Play(t, backupcmd.Restore, []string{"-check", path}, nil)
		if text := said(); err != nil || strings.Contains(text, "not written by ringkv backup") != warns {
			t.Errorf("restore says %q (%v), want a warning: %t", text, err, warns)
		}
	}
}
