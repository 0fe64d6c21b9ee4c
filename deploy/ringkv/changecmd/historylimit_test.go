package changecmd

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const (
	noUndoWarning = "this can't be undone, since the history of n1 would exceed -history-size"
	testValueSize = 8000
)

// withHistorySize calls body with a cluster of one node whose -history-size is the size of so many values of fill.
func withHistorySize(t *testing.T, values int, body func(t *testing.T, s clitest.Shell)) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-max-value", "256KiB"},
		NodeArgs: []string{"-history-size", fmt.Sprint(values * testValueSize), fmt.Sprint("RINGKV_FAULT_SEGMENT_BYTES=", 128<<10)}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		body(t, c.Shell())
	})
}

// fill gives the keys of a folder large values that consist of one letter.
func fill(s clitest.Shell, folder string, keys int, letter string) {
	for i := range keys {
		s.Put(fmt.Sprintf("%s%04d", folder, i), strings.Repeat(letter, testValueSize))
	}
}

func TestAChangeBeyondHistoryWarnsBeforeItAsks(t *testing.T) {
	tier.CI(t)
	withHistorySize(t, 200, func(t *testing.T, s clitest.Shell) {
		backups, files, export := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "keys.jsonl")
		fill(s, "large/", 250, "a")
		s.Run(0, "", "ringkv backup "+backups)
		s.Run(0, "", "ringkv export -dir "+files+" large/")
		if err := os.WriteFile(export, []byte(s.Keys("large/")), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, line := range []string{"restore -replace " + backups, "import -replace " + export, "cp -r -yes -key-by-key large copy"} {
			if out := s.Run(0, "", "ringkv "+line); strings.Contains(out, "undone") {
				t.Errorf("%s overwrites nothing, and warns:\n%.1000s", line, out)
			}
		}
		fill(s, "large/", 250, "b")
		for _, line := range []string{"rm -r large", "mv -r -key-by-key large new", "cp -r -replace -key-by-key large copy",
			"apply -key-by-key " + files + " large/"} {
			s.Run(1, noUndoWarning+"(?s).*no terminal to ask", "ringkv "+line)
		}
		s.Run(0, noUndoWarning, "ringkv rm -r -q -dry-run large")
		s.Run(0, noUndoWarning, "ringkv import -q -dry-run -replace "+export)
		s.Run(0, noUndoWarning+"(?s).*250 keys stored", "ringkv restore -replace "+backups)
		for _, line := range []string{"rm -r -yes -q large", "rm -r -yes -json copy"} {
			if out := s.Run(0, noUndoWarning, "ringkv "+line); strings.Contains(out, "ringkv undo") {
				t.Errorf("%s prints an undo command:\n%s", line, out[max(0, len(out)-1000):])
			}
		}
	})
}

// The estimate for a large file goes by the present values, which may be far larger than the file's.
func TestALargeImportWarnsOfTheValuesThatItReplaces(t *testing.T) {
	withHistorySize(t, 500, func(t *testing.T, s clitest.Shell) {
		var lines strings.Builder
		for i := range changeset.MaxKeys + 1 {
			fmt.Fprintf(&lines, `{"key":"app/%04d","value":"v"}`+"\n", i)
		}
		fill(s, "app/", 550, "a")
		clitest.PipeIn(t, lines.String())
		s.Run(0, noUndoWarning, "ringkv import -replace -dry-run")
	})
}

func TestRmNeedsNoMoreHistoryThanSingleDeletes(t *testing.T) {
	tier.CI(t)
	withHistorySize(t, 200, func(t *testing.T, s clitest.Shell) {
		fill(s, "app/", 130, "a")
		before := s.Keys("app/")
		s.Run(0, noUndoWarning+".*It can with -key-by-key",
			"ringkv apply -delete -as-is -dry-run -exit-if-no 0 "+dirWithOneFile(t)+" app/")
		out := s.Run(0, "will change atomically", "ringkv rm -r -yes app")
		time.Sleep(5 * time.Minute)
		s.Run(0, "130 of 130 keys changed", clitest.UndoLineIn(out))
		s.ExpectKeys("app/", before)
	})
}

func dirWithOneFile(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), []byte("v"), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestAnUndoBeyondHistoryIsRejectedWithAWayOut(t *testing.T) {
	clitest.Serial(t)
	withHistorySize(t, 200, func(t *testing.T, s clitest.Shell) {
		fill(s, "app/", 130, "a")
		good := s.Keys("app/")
		time.Sleep(2 * time.Minute)
		fill(s, "app/", 130, "b")
		bad := s.Keys("app/")
		time.Sleep(time.Minute)
		out := s.Run(1, "nothing was changed: this undo would evict .*-history-size", "ringkv undo -yes -q -to 2m app/")
		s.ExpectKeys("app/", bad)
		commands := regexp.MustCompile(`\n  ringkv (get .*) > old.jsonl\n  (ringkv import .*)\n`).FindStringSubmatch(out)
		if commands == nil {
			t.Fatalf("undo names no way out: %s", out)
		}
		t.Chdir(t.TempDir())
		if err := os.WriteFile("old.jsonl", []byte(s.Expect(0, "", strings.Fields(commands[1])...)), 0o600); err != nil {
			t.Fatal(err)
		}
		s.Run(0, "130 keys stored", commands[2])
		s.ExpectKeys("app/", good)
	})
}

func TestASmallUndoFitsIntoAFullHistory(t *testing.T) {
	tier.CI(t)
	withHistorySize(t, 200, func(t *testing.T, s clitest.Shell) {
		fill(s, "app/", 5, "a")
		before := s.Keys("app/")
		for letter := range strings.SplitSeq("abcdefgh", "") {
			fill(s, "busy/", 50, letter)
			time.Sleep(90 * time.Second)
		}
		s.Run(1, "doesn't reach that far back", "ringkv undo -dry-run -to 11m busy/")
		out := s.Run(0, "5 of 5 keys deleted", "ringkv rm -r -yes -key-by-key app")
		s.Run(0, "5 of 5 keys changed", clitest.UndoLineIn(out)+" -key-by-key")
		s.ExpectKeys("app/", before)
	})
}
