//go:build unix

package backupcmd

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
)

// rebuiltCluster has one key, and remembers its last backup.
func rebuiltCluster(id string) clitest.Script {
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
			dir, said, cluster := t.TempDir(), clitest.Hints(t), rebuiltCluster("0123456789abcdef")
			clitest.WriteFile(t, filepath.Join(dir, clitest.LastGood), clitest.BackupOf04(keys))
			backUp := func(ahead time.Duration, args ...string) {
				if _, _, err := clitest.PlayOver(t, clitest.ClockedGateway{RoundTripper: cluster, Ahead: ahead}, Backup,
					args...); err != nil {
					t.Fatal(err)
				}
			}
			switch how {
			case "second place":
				backUp(0, t.TempDir())
			case "damaged newest":
				clitest.WriteFile(t, filepath.Join(dir, "ringkv-19990103T000000Z.jsonl.gz"),
					clitest.BackupOf04(keys)[:backupLen(keys)-4])
			case "second loss":
				backUp(-time.Hour, "-keep-days", "7", dir)
				cluster = rebuiltCluster("fedcba9876543210")
			}
			backUp(0, "-keep-days", "7", dir)
			said()
			_, _, err := clitest.Play(t, Restore, []string{"-check", dir}, cluster)
			stays, doubt := slices.Contains(filesIn(dir), clitest.LastGood), said()
			if !stays || !strings.Contains(doubt, clitest.LastGood) {
				t.Errorf("%s, %d keys in %d bytes against 1 in %d: stays %v, restore says %.30q (%v)", how, keys, backupLen(keys),
					len(clitest.ReadFile(t, filepath.Join(dir, noonBackup))), stays, doubt, err)
			}
		}
	}
}

func backupLen(keys int) int { return len(clitest.BackupOf04(keys)) }

// The cluster was lost, had got back a tenth of its keys, and was lost again.
func TestTheLastGoodBackupOutlastsASecondLoss(t *testing.T) {
	const partial = "ringkv-19990103T000000Z.jsonl.gz"
	dir, said := t.TempDir(), clitest.Hints(t)
	for name, keys := range map[string]int{oldBackup: 300, clitest.LastGood: 300, partial: 30} {
		clitest.WriteFile(t, filepath.Join(dir, name), clitest.BackupOf04(keys))
	}
	_, _, err := clitest.Play(t, Backup, []string{"-keep-days", "7", dir}, rebuiltCluster("third"))
	if got := filesIn(dir); err != nil || !slices.Equal(got, []string{clitest.LastGood, partial, noonBackup}) ||
		!strings.Contains(said(), "keeping "+clitest.LastGood) {
		t.Errorf("the folder has %q (%v)", got, err)
	}
	_, _, err = clitest.Play(t, Restore, []string{"-check", dir}, nil)
	if text := said(); err != nil || !strings.Contains(text, clitest.LastGood) || strings.Count(text, partial) != 1 {
		t.Errorf("restore says %q (%v)", text, err)
	}
}

// By this machine's clock, both the last good backup and the newest lie in the future.
func TestAWrongClockHidesNoLargerBackup(t *testing.T) {
	const good, newest = "ringkv-20000102T000000Z.jsonl.gz", "ringkv-20000103T000000Z.jsonl.gz"
	dir, said := t.TempDir(), clitest.Hints(t)
	for name, keys := range map[string]int{oldBackup: 300, good: 300, newest: 1} {
		clitest.WriteFile(t, filepath.Join(dir, name), clitest.BackupOf04(keys))
	}
	_, _, err := clitest.Play(t, Restore, []string{"-check", dir}, nil)
	if text := said(); err != nil || !strings.Contains(text, "half as large as "+good) {
		t.Errorf("restore says %q (%v)", text, err)
	}
}

func TestABackupSaysThatItIsNotTheLastByItsName(t *testing.T) {
	dir, said, cluster := t.TempDir(), clitest.Hints(t), rebuiltCluster("id")
	for i, ahead := range []time.Duration{-time.Hour, 0, -time.Minute} {
		_, _, err := clitest.PlayOver(t, clitest.ClockedGateway{RoundTripper: cluster, Ahead: ahead}, Backup, dir)
		if text := said(); err != nil || strings.Contains(text, noonBackup+" has a later timestamp") != (i == 2) {
			t.Errorf("backup %d says %q (%v)", i+1, text, err)
		}
	}
}

func TestRestoreWarnsOfTheSessionKeysInABackupOf04(t *testing.T) {
	backup, said := filepath.Join(t.TempDir(), clitest.LastGood), clitest.Hints(t)
	clitest.WriteFile(t, backup, clitest.BackupOf04(1))
	for stored := range 2 {
		_, _, err := clitest.Play(t, Restore, []string{backup}, func(r *http.Request, _ string) (int, io.Reader) {
			if r.URL.Path == "/export" {
				return 200, http.NoBody
			}
			return 200, strings.NewReader(fmt.Sprintf(`{"stored":%d}`, stored))
		})
		if text := said(); err != nil || strings.Contains(text, "back for good") != (stored > 0) {
			t.Errorf("after %d stored keys, restore says %q (%v)", stored, text, err)
		}
	}
}
