package seeded

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

var (
	planted = flag.Uint("planted", 0,
		"put every `n`th bug into a copy of the source, and run the tests; 0 skips all")
	offset     = flag.Uint("offset", 0, "any `number`, which decides with which bug -planted begins")
	quotations = flag.Bool("quotations", false, "check that the source has the text that each bug replaces")
)

// seen counts the bugs so far.
var seen uint

// These count the planted bugs by the run that has noticed them.
var noticedAsInCI, noticedOtherwise atomic.Int64

func TestMain(m *testing.M) {
	m.Run()
	if *planted > 0 {
		fmt.Printf("%d bugs were noticed by tests as CI runs them, and %d by other seeds, more runs or the real ring\n",
			noticedAsInCI.Load(), noticedOtherwise.Load())
	}
}

// A bug is a piece of the source and what stands there in its place.
type bug struct {
	name, file, right, wrong string
}

// tries is how often the tests may run until they notice a bug: some draw what they do.
const tries = 3

// skipUnlessPlanted keeps ordinary tests from failing because the source has changed where a bug is
// to be planted.
func skipUnlessPlanted(t *testing.T) {
	if *planted == 0 && !*quotations {
		t.Skip("make seeded plants the bugs")
	}
}

// mustBeNoticed puts the bug into a copy of the source, and fails unless these tests fail there.
// They are arguments of go test. Of the bugs that aren't planted this time, it fails if the source
// has no place for them any more.
func (b bug) mustBeNoticed(t *testing.T, tests ...string) {
	t.Helper()
	root := moduleRoot(t)
	seen++
	if *planted == 0 || (seen+*offset)%*planted != 0 {
		b.changed(t, root)
		return
	}
	t.Parallel()
	dir := t.TempDir()
	copySource(t, root, dir)
	b.plant(t, dir)
	// A test that builds a program would report a compile error as its own failure.
	if out, err := command(dir, "build", "./"+path.Dir(b.file)).CombinedOutput(); err != nil {
		t.Fatalf("the source no longer builds, so this shows nothing: %v\n%s", err, out)
	}
	// As a rule, a test on the small ring notices it long before those on the real ring have ended.
	hasOwnSeeds := slices.Contains(tests, "-seeds")
	if !hasOwnSeeds && fails(t, dir, "TEST_TIER=ci", slices.Concat([]string{"-tags=smallring,nomsgpack"}, tests)) {
		noticedAsInCI.Add(1)
		return
	}
	for range tries {
		if fails(t, dir, "TEST_TIER=verify", tests) {
			noticedOtherwise.Add(1)
			return
		}
	}
	t.Errorf("%d runs of go test %s did not notice it", tries, strings.Join(tests, " "))
}

// fails reports whether a test fails in dir. It logs the start of the failure, which shows whether the bug is its cause.
func fails(t *testing.T, dir, variable string, tests []string) bool {
	t.Helper()
	cmd := command(dir, slices.Concat([]string{"test", "-vet=off", "-failfast", "-count=1"}, tests)...)
	cmd.Env = append(cmd.Env, variable)
	out, err := cmd.CombinedOutput()
	_, failure, hasFailure := strings.Cut(string(out), "--- FAIL: ")
	switch {
	case err == nil:
		t.Logf("go test %s has missed it", strings.Join(tests, " "))
		return false
	case !hasFailure:
		t.Logf("go test has ended without a failed test: %v\n%.2000s", err, out)
		return false
	}
	t.Logf("noticed by %.500q", failure)
	return true
}

// command is go in a copy of the source. Without the paths of the copy, what was built for one
// serves the next. With cgo off and the same tag, it also shares the build cache with `make build`.
func command(dir string, args ...string) *exec.Cmd {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOFLAGS=-trimpath -tags=nomsgpack", "CGO_ENABLED=0")
	return cmd
}

func moduleRoot(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// copySource copies the module without what was built or stored in it.
func copySource(t *testing.T, root, dir string) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		rel, err := filepath.Rel(root, path)
		switch {
		case err != nil:
			return err
		case rel == "bin" || rel == "data" || strings.HasPrefix(e.Name(), "."):
			if e.IsDir() {
				return filepath.SkipDir
			}
			return nil
		case e.IsDir():
			return os.Mkdir(filepath.Join(dir, rel), 0o700)
		case !e.Type().IsRegular():
			return nil
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, rel), data, 0o600)
	})
	if err != nil {
		t.Fatal(err)
	}
}

func (b bug) path(dir string) string { return filepath.Join(dir, filepath.FromSlash(b.file)) }

// changed returns the file as it is with the bug, of the source in dir.
func (b bug) changed(t *testing.T, dir string) []byte {
	t.Helper()
	source, err := os.ReadFile(b.path(dir))
	if err != nil {
		t.Fatal(err)
	}
	// If a change adds a second place, the bug might be planted where it means something else.
	if n := strings.Count(string(source), b.right); n != 1 {
		t.Fatalf("%s has %q in %d places, want 1: the source has changed, so must this bug", b.file, b.right, n)
	}
	return []byte(strings.Replace(string(source), b.right, b.wrong, 1))
}

func (b bug) plant(t *testing.T, dir string) {
	t.Helper()
	if err := os.WriteFile(b.path(dir), b.changed(t, dir), 0o600); err != nil {
		t.Fatal(err)
	}
}
