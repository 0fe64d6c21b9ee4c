//go:build unix && !smallring

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// These are the backups of stopped012 and of the source of stopped013, with the layout of backupsOf04. Each place of 0.13
// has two backups, and the change file between them. Never replace them.
const (
	backupsOf012 = "testdata/backups/d3cb8ad0"
	backupsOf013 = "testdata/backups/1be70d35"
)

func TestRestoreOfAStoppedRelease(t *testing.T) {
	t.Run("0.12", func(t *testing.T) { restoreReleased(t, backupsOf012) })
	t.Run("0.13", func(t *testing.T) { restoreReleased(t, backupsOf013) })
}

// The change files can be read and restored, and the next backup of their cluster continues their chain.
func TestChangeFilesOfARelease(t *testing.T) {
	const recipient = "age1r9aqezyy0yvy6xrzkhw04n32y54qafjmg9ntjey2khuj0j5hl48sld4uem" // of identity.txt
	for folder, flags := range map[string]struct{ read, write []string }{
		"plain":     {},
		"encrypted": {[]string{"-identity", "testdata/backups/identity.txt"}, []string{"-encrypt-to", recipient}},
	} {
		t.Run(folder, func(t *testing.T) {
			place := t.TempDir()
			if err := os.CopyFS(place, os.DirFS(filepath.Join(backupsOf013, folder))); err != nil {
				t.Fatal(err)
			}
			withStoppedRelease(t, stopped013, func(t *testing.T, r *clitest.Regions, want stoppedAnswers) {
				log := func() string {
					return r.Target.Expect(0, "", slices.Concat([]string{"log", "-json", "-from", place}, flags.read,
						[]string{"app/"})...)
				}
				expectAt := func(at, config string, others inprocess.Keys) {
					t.Helper()
					r.Target.Expect(0, "", slices.Concat([]string{"restore", "-at", at, "-only", "app/", "-replace", "-delete", "-yes"},
						flags.read, []string{place})...)
					others["app/config"] = config
					others["app/a"], others["app/b"], others["app/flagged"], others["app/typed"] = "1", "2", "\x00\xff", "{}"
					r.Target.ExpectKeys("app/", others)
				}
				expectReleasedLines(t, "the log of the change files", log(), want.Log)
				expectAt(want.Between, "two", inprocess.Keys{"app/gone": "soon"})

				r.Target.Expect(0, "", "put", "-gateway", r.Source.URL, "-m", "after the upgrade", "app/config", "four")
				time.Sleep(time.Minute)
				upgraded := time.Now().UTC().Format(time.RFC3339Nano)
				time.Sleep(time.Minute)
				r.Source.Put("/kv/app/config", "", []byte("five"))
				r.Target.Expect(0, "", slices.Concat([]string{"backup", "-gateway", r.Source.URL}, flags.write, []string{place})...)
				// The log fails if the chain has a gap.
				if got := log(); !strings.Contains(got, "ticket 4711") || !strings.Contains(got, "after the upgrade") {
					t.Errorf("the log doesn't have the reasons of both releases:\n%s", got)
				}
				expectAt(upgraded, "four", inprocess.Keys{})
			})
		})
	}
}
