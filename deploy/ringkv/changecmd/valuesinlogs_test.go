package changecmd

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestNoCommandThatWritesPrintsAValueIntoALog(t *testing.T) {
	clitest.Serial(t)
	const secret = "s3cret"
	t.Setenv("VISUAL", "echo edited-"+secret+" >")
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		place, file := t.TempDir(), filepath.Join(t.TempDir(), "keys")
		s.Put("ci/pw", secret)
		s.Put("ci/old", secret)
		s.Expect(0, "", "backup", place)
		clitest.WriteFile(t, file, []byte(s.Expect(0, secret, "export", "ci/")))
		then := clitest.TimeArgument()
		for _, command := range []string{"cp ci/pw ci/copy", "mv ci/copy ci/moved", "cp -r -yes ci/ other/", "edit ci/pw",
			"apply -yes -delete " + directoryOf(t, "pw=new-"+secret+" new="+secret) + " ci/", "import -replace " + file,
			"put ci/pw put-" + secret, "restore -replace " + place, "rm ci/old", "rm -r -dry-run ci/", "rm -r -yes ci/",
			"undo -yes -to " + then + " ci/"} {
			status, out, errs := s.Ringkv(strings.Fields(command)...)
			if status != 0 || strings.Contains(out+errs, secret) {
				t.Errorf("ringkv %s ends with %d, and prints:\n%s%s", command, status, out, errs)
			}
		}
		s.Expect(0, secret, "rm", "-r", "-dry-run", "-p", "ci/")
	})
}

func TestOnlyItsOwnerCanReadAnExportedDirectory(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/app/db/password", "", []byte("s3cret"))
		dir, seen := filepath.Join(t.TempDir(), "config"), 0
		c.Expect(0, "wrote 1 file", "export", "-dir", dir, "app/")
		err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			seen++
			info, err := entry.Info()
			if err == nil && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has the mode %v", path, info.Mode())
			}
			return err
		})
		if err != nil || seen != 3 {
			t.Errorf("the export has %d entries (%v), want 3", seen, err)
		}
	})
}
