package changecmd

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestApplyDeletesNoFolderForAWrongDirectory(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		const refusal = "is it the right directory"
		top := directoryOf(t, "cart/pool=1 cart/host=1 checkout/pool=1 checkout/host=1 search/pool=1")
		s.Expect(0, "5 of 5", "apply", "-yes", "-delete", top, "prod/")
		before, tooDeep := s.Keys("prod/"), filepath.Join(top, "checkout")
		s.Expect(1, refusal, "apply", "-q", "-yes", "-delete", tooDeep, "prod/")
		s.Expect(1, refusal, "apply", "-q", "-yes", "-delete", "-key-by-key", tooDeep, "prod/")
		out := s.Expect(1, refusal, "apply", "-dry-run", "-exit-if-no", "0", "-delete", tooDeep, "prod/")
		if strings.Count(out, "\tdelete\t") != 5 {
			t.Errorf("the dry run prints:\n%s", out)
		}
		s.ExpectKeys("prod/", before)

		s.Expect(0, "4 of 4", "apply", "-yes", "-delete", directoryOf(t, "search/pool=1"), "prod/") // services are removed
		s.Expect(0, "2 of 2", "apply", "-yes", "-delete", directoryOf(t, "renamed=1"), "prod/")
		s.Expect(0, "5 of 5", "apply", "-yes", top, "prod/")
		s.Expect(0, "2 of 2", "apply", "-yes", directoryOf(t, "a=1 b=1"), "prod/") // without -delete, nothing is lost
		s.Expect(0, "10 of 10", "apply", "-yes", "-delete", "-as-is", tooDeep, "prod/")
	})
}

func TestADryRunShowsAPlanThatWouldBeRejected(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		const n = 1100
		s.ImportKeys("a/", n)
		s.Expect(0, "", "put", "b/000", "other")
		dir := directoryOf(t, "000=v0")
		for _, tt := range []struct {
			command, says string
			rows          int
		}{
			{"apply -delete -as-is " + dir + " a/", "The plan deletes 1099 keys, so first check", n - 1},
			{"mv -r a/ c/", "at most 1024: add -key-by-key", n},
			{"cp -r -key-by-key a/ b/", "add -replace", n},
		} {
			for flag, rows := range map[string]int{"-dry-run": tt.rows, "-yes": 0} {
				out := s.Expect(1, tt.says, strings.Fields(fmt.Sprint(tt.command, " ", flag))...)
				if got := strings.Count(out, "\n"); got != rows {
					t.Errorf("%s %s prints %d rows, want %d", tt.command, flag, got, rows)
				}
			}
		}
	})
}

func TestAFewMatchingFilesDontMakeADirectoryRight(t *testing.T) {
	services := func(dir string, n int) (files string) {
		for i := range n {
			files += strings.ReplaceAll("@a=1 @b=1 @c=1 @d=1 @log-level=1 ", "@", fmt.Sprintf("%ss%d/", dir, i))
		}
		return files + dir + "log-level=1"
	}
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		for _, n := range []int{20, 1} {
			top := directoryOf(t, services("prod/", n)+" log-level=1")
			s.Expect(0, "", "apply", "-yes", "-delete", "-as-is", top+"/prod", "wd/")
			before := s.Keys("wd/")
			for _, wrong := range []string{top + "/prod/s0", top} {
				s.Expect(1, "is it the right directory", "apply", "-yes", "-delete", wrong, "wd/")
			}
			s.ExpectKeys("wd/", before)
		}
		s.Expect(0, "", "apply", "-yes", "-delete", directoryOf(t, services("", 20)), "wd/")
		s.Expect(1, "100 of 101 keys", "apply", "-yes", "-delete", directoryOf(t, "log-level=1"), "wd/")
		// Most services are removed on purpose, and one is added.
		s.Expect(0, "87 of 87", "apply", "-yes", "-delete", directoryOf(t, services("", 3)+" new/a=1 new/b=1"), "wd/")
	})
}
