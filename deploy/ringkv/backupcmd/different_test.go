//go:build unix

package backupcmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

func TestRestoreNamesKeysThatKeepAnotherValue(t *testing.T) {
	clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
		const backup = "../testdata/backups/plain"
		restore := func(wantOut, wantSaid string, flags ...string) {
			t.Helper()
			status, out, text := c.Ringkv(append(append([]string{"restore"}, flags...), backup)...)
			wantStatus := 0
			if strings.Contains(wantSaid, "left alone") && !slices.Contains(flags, "-dry-run") {
				wantStatus = 1
			}
			if status != wantStatus || out != wantOut || !strings.Contains(text, wantSaid) ||
				strings.Contains(text, "-replace") != (wantSaid != "") {
				t.Errorf("restore %q ends with %d, prints %q, and says %q", flags, status, out, text)
			}
		}
		const kept = "0 keys stored, 6 left alone since they were there, 1 expired\n"
		restore("6 keys stored, 0 left alone since they were there, 1 expired\n", "")
		restore(kept, "")
		_, names, _ := c.Ringkv("export")
		key := strings.Split(names, `"`)[3]
		c.Ringkv("put", key, "later")
		named := " left alone:\nringkv:   " + key + "\nringkv: to get"
		restore(kept, "1 key has another value than in the backup, and was"+named)
		restore(strings.Replace(kept, "stored", "would be stored", 1), "would be"+named, "-dry-run")
		restore(`{"different":1,"expired":1,"kept":6,"stored":0}`+"\n", named, "-json")
		restore("1 keys stored, 5 left alone since they were there, 1 expired\n", "", "-replace")
	})
}

func TestExitIfNoHidesNoFailureOfAnImport(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "old/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "a", "mine")
		c.Expect(0, "1 keys stored, 1 left alone", "import", "-exit-if-no", "0", clitest.ExportFile(t, "a", "default", "b", "default"))
		c.Expect(1, "doesn't own them", "import", "-exit-if-no", "0", clitest.ExportFile(t, "a", "default", "old/b", "default"))
	})
}

func TestDifferencesOfSeveralBatches(t *testing.T) {
	said := clitest.Hints(t)
	var d differences
	for n := range 30 {
		d.add(importCounts{Kept: 5, Different: 2, DifferentKeys: []string{fmt.Sprintf("k%02d\n", n)}})
	}
	d.warn(clitest.ProgramOf(t).Console, fromBackup, false)
	text := said()
	for _, want := range []string{"60 keys have", `"k19\n"` + "\nringkv:   … and 40 more\n"} {
		if !strings.Contains(text, want) {
			t.Errorf("restore says %q, want %q", text, want)
		}
	}
}
