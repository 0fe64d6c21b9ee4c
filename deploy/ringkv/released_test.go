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
	want := versions.ReplaceAllString(string(readFile(t, filepath.Join(dir, "export.jsonl"))), "")
	want = strings.Replace(want, shadowedOf05, "", 1)
	stored := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", strings.Count(want, "\n"))
	for place, command := range map[string][]string{
		"plain":     {"restore"},
		"encrypted": {"restore", "-identity", "testdata/backups/identity.txt"},
	} {
		t.Run(place, func(t *testing.T) {
			withCluster(t, inMemory, func(t *testing.T, c testCluster) {
				c.expectExactly(0, stored, "", append(command, filepath.Join(dir, place))...)
				status, lines, errs := c.ringkv("export")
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
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		const skipped = "skipped pinned/shadowed: when the backup was made"
		c.expect(0, skipped, "restore", backup)
		c.expect(1, "no key", "get", "pinned/shadowed")
		c.expect(1, skipped, "restore", "-only", "pinned/", backup)

		c.expect(0, "", "put", "pinned/shadowed", "live")
		c.expect(0, "", "put", "pinned/new", "live")
		c.expect(0, skipped, "restore", "-replace", "-delete", "-yes", backup)
		c.expect(0, skipped, "import", "-replace", backup)
		c.expect(0, "live", "get", "pinned/shadowed")
		c.expect(0, "live", "get", "pinned/new")

		// The message names this way to the value.
		zipped, err := gzip.NewReader(bytes.NewReader(readFile(t, backup)))
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(zipped)
		if err != nil {
			t.Fatal(err)
		}
		lines := filepath.Join(t.TempDir(), "lines")
		writeFile(t, lines, text)
		c.expect(0, "", "import", "-replace", lines)
		c.expect(0, "in ringkv", "get", "pinned/shadowed")
	})
}

// The file is what release 0.7 printed for the same rollout. Never replace it. The object may gain members.
func TestRolloutsPrintsTheJSONOfARelease(t *testing.T) {
	withCluster(t, rolloutCluster, func(t *testing.T, c testCluster) {
		decode := func(line string) (object map[string]any) {
			if err := json.Unmarshal([]byte(line), &object); err != nil || strings.Count(line, "\n") != 1 {
				t.Fatalf("%q isn't one line of JSON (%v)", line, err)
			}
			return object
		}
		want := decode(string(readFile(t, "testdata/rollouts-acfa3fe3.json")))
		c.send("POST", "/rollouts/app/", "", []byte(`{"service":"web","machines":["m1","m2","m3","m4"],`+
			`"waves":[1,1,2],"change":{"keys":[{"key":"app/added","value":"new"}]}}`))
		id, _ := decode(c.expect(0, "", "rollouts", "-json"))["id"].(string)
		c.put("/rollouts/app/?id="+id, "", []byte(`{"reached":2,"held":1}`))
		got := decode(c.expect(0, "", "rollouts", "-json"))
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
