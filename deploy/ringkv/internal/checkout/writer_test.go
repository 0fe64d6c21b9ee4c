package checkout

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
)

// A caseBlindDir is a directory on a file system that ignores letter case.
type caseBlindDir struct{ writableDir }

func (d caseBlindDir) Mkdir(name string, perm fs.FileMode) error {
	return d.writableDir.Mkdir(strings.ToLower(name), perm)
}

func (d caseBlindDir) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return d.writableDir.OpenFile(strings.ToLower(name), flag, perm)
}

func newTestWriter(t *testing.T, dir string) *Writer {
	t.Helper()
	w, err := NewWriter(dir, "app/")
	if err == nil {
		err = w.open()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	return w
}

func TestWrittenFilesGiveAnEmptyPlan(t *testing.T) {
	valid := []string{"a", "b", "a b", " ", "-rf", "日本", `x\..\y`, "a..", "*", "%2e%2e", "~"}
	invalid := []string{"", ".", "..", ".git", "a\n", "\x00", strings.Repeat("n", 256)}
	parts := slices.Concat(valid, valid, invalid)
	for seed := range byte(25) {
		source := rand.NewChaCha8([32]byte{seed})
		random := rand.New(source)
		keys := map[string]string{"plain": ""}
		for range 15 {
			name := parts[random.IntN(len(parts))]
			for range random.IntN(3) {
				name += "/" + parts[random.IntN(len(parts))]
			}
			value := make([]byte, 20*random.IntN(3))
			_, _ = source.Read(value)
			keys[name] = string(value)
		}
		parent := t.TempDir()
		w := newTestWriter(t, parent+"/1/2")
		for _, name := range slices.Sorted(maps.Keys(keys)) {
			mayBeRefused, segments := false, strings.Split(name, "/")
			for i, segment := range segments {
				_, isBelowKey := keys[strings.Join(segments[:i], "/")]
				mayBeRefused = mayBeRefused || isBelowKey || slices.Contains(invalid, segment)
			}
			err := w.Write("app/"+name, []byte(keys[name]))
			if _, isRefused := errors.AsType[NameError](err); isRefused && mayBeRefused {
				delete(keys, name)
			} else if err != nil {
				t.Fatalf("seed %d: Write(%q) = %v", seed, name, err)
			}
		}
		if got := plan(t, w.dir, keys, true); got != "spared 0" {
			t.Errorf("seed %d: the plan is %s", seed, got)
		}
		for _, above := range []string{parent, parent + "/1"} {
			if entries, err := os.ReadDir(above); len(entries) != 1 {
				t.Errorf("seed %d: above the directory are %v (%v)", seed, entries, err)
			}
		}
	}
}

func TestNamesThatAFileSystemTakesForTheSame(t *testing.T) {
	w := newTestWriter(t, t.TempDir())
	w.root = caseBlindDir{w.root}
	if err := errors.Join(w.Write("app/Dir/a", []byte("1")), w.Write("app/File", []byte("1"))); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"Dir/A", "dir", "dir/", "dir/b", "file", "file/a"} {
		if _, isRefused := errors.AsType[NameError](w.Write("app/"+name, nil)); !isRefused {
			t.Errorf("%s isn't refused", name)
		}
	}
	if got := plan(t, w.dir, map[string]string{"dir/a": "1", "file": "1"}, true); got != "spared 0" {
		t.Errorf("the plan is %s", got)
	}
}
