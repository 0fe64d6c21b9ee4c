//go:build unix

package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Each folder has backups that a release made of a cluster with held locks, a table of folders and notes
// about authors, none of which belongs in a backup. export.jsonl is what that cluster exported at the
// same time. Those of 0.5 and 0.6 have a manifest, and those of 0.5 a key that -consul-keys shadowed. Never
// replace them: every later version restores them.
const (
	backupsOf04 = "testdata/backups/9779ff6d"
	backupsOf05 = "testdata/backups/262088aa"
	backupsOf06 = "testdata/backups/33f96a0e"
)

func TestRestoreOfAReleasedCluster(t *testing.T) {
	t.Run("0.4", func(t *testing.T) { restoreReleased(t, backupsOf04) })
	t.Run("0.5", func(t *testing.T) { restoreReleased(t, backupsOf05, "-include-shadowed") })
	t.Run("0.6", func(t *testing.T) { restoreReleased(t, backupsOf06) })
}

func restoreReleased(t *testing.T, dir string, flags ...string) {
	versions := regexp.MustCompile(`,"version":"[0-9a-f-]+"`) // restored keys get new ones
	want := versions.ReplaceAllString(string(readFile(t, filepath.Join(dir, "export.jsonl"))), "")
	stored := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", strings.Count(want, "\n"))
	for place, command := range map[string][]string{
		"plain":     {"restore"},
		"encrypted": {"restore", "-identity", "testdata/backups/identity.txt"},
	} {
		t.Run(place, func(t *testing.T) {
			withCluster(t, inMemory, func(t *testing.T, c testCluster) {
				c.expectExactly(0, stored, "", slices.Concat(command, flags, []string{filepath.Join(dir, place)})...)
				status, lines, errs := c.ringkv("export")
				if got := versions.ReplaceAllString(lines, ""); status != 0 || got != want {
					t.Errorf("the export ends with %d %s, and has\n%s\nwant\n%s", status, errs, got, want)
				}
			})
		})
	}
}
