package simulation

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// TestRepeats runs eight seeds twice on the repeating runtime, and wants the same traces. The second
// runs collect garbage at other moments, and so get other addresses.
//
// If it fails, look above the first difference for real time, crypto/rand, or a loop over a map whose
// keys are pointers. After an upgrade of Go, look at runtimeEdits.
func TestRepeats(t *testing.T) {
	tier.CI(t)
	if racing || *runtimeName == stock {
		t.Skip("seeds repeat only on the repeating runtime, and without the race detector")
	}
	w, fallback := newWorker(t, repeating)
	if errors.Is(fallback, errDownloadedToolchain) {
		t.Skip(fallback)
	}
	tier.Need(t, fallback)
	var seeds []uint64
	for seed := *from; len(seeds) < 8; seed++ {
		if planOf(seed).slots != nil { // all slots take too long
			seeds = append(seeds, seed)
		}
	}
	w.traces = true
	first := map[uint64]report{}
	w.runAll(t, seeds, func(seed uint64, r report) { first[seed] = r })
	w.garbage = "40MiB"
	w.runAll(t, seeds, func(seed uint64, r report) {
		switch before := first[seed]; {
		case r.Trace == "":
			t.Errorf("seed %d has no trace", seed)
		case r.Trace != before.Trace:
			t.Errorf("seed %d made two traces:\n%s", seed, firstDifference(before.Trace, r.Trace))
		case !slices.Equal(r.Effort, before.Effort): // a trace leaves out some operations
			t.Errorf("seed %d made one trace, but two efforts:\n%v\n%v", seed, before.Effort, r.Effort)
		}
	})
}

// firstDifference returns the first line in which two traces differ, after some that they share.
func firstDifference(a, b string) string {
	as, bs := strings.Split(a, "\n"), strings.Split(b, "\n")
	i := 0
	for i < min(len(as), len(bs))-1 && as[i] == bs[i] {
		i++
	}
	return fmt.Sprintf("%s\nfirst run:\n%s\nsecond run:\n%s", strings.Join(as[max(0, i-10):i], "\n"), as[i], bs[i])
}

// fakeGoroot returns a GOROOT with the file src/a.go.
func fakeGoroot(t *testing.T, source string) (goroot, file string) {
	t.Helper()
	goroot = t.TempDir()
	file = filepath.Join(goroot, "src", "a.go")
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	return goroot, file
}

func TestOverlayEditsACopy(t *testing.T) {
	goroot, original := fakeGoroot(t, "one two two three")
	dir, cache := t.TempDir(), t.TempDir()
	overlay, err := writeOverlay(dir, goroot, cache, []edit{{"a.go", "one", "1"}, {"a.go", "three", "3"}})
	if err != nil {
		t.Fatal(err)
	}
	edited := filepath.Join(dir, "a.go")
	for file, want := range map[string]string{
		original: "one two two three",
		edited:   "1 two two 3",
		overlay:  fmt.Sprintf(`{"Replace":{%q:%q}}`, original, edited),
	} {
		if got, err := os.ReadFile(file); err != nil || string(got) != want {
			t.Errorf("%s has %q, %v; want %q", file, got, err, want)
		}
	}
	for old, want := range map[string]string{"two": `"two" 2 times`, "four": `"four" 0 times`} {
		_, err := writeOverlay(dir, goroot, cache, []edit{{"a.go", old, ""}})
		if err == nil || !strings.Contains(err.Error(), original+" has "+want) {
			t.Errorf("an edit of %q: %v, want an error with the file and %s", old, err, want)
		}
	}
}

// TestFallsBackToTheStockRuntime puts a script in the place of the go command.
func TestFallsBackToTheStockRuntime(t *testing.T) {
	if racing {
		t.Skip("with the race detector, the runtime is always the stock one")
	}
	goroot, _ := fakeGoroot(t, "text")
	edits := runtimeEdits
	defer func() { runtimeEdits = edits }()
	for _, c := range []struct{ name, moduleCache, old, want string }{
		{"a downloaded toolchain", filepath.Dir(goroot), "text", "module cache"},
		{"an edit that doesn't fit", t.TempDir(), "other text", "adapt runtimeEdits"},
		{"an edit that doesn't compile", t.TempDir(), "text", "undefined: x"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runtimeEdits = []edit{{"a.go", c.old, "x"}}
			bin := t.TempDir()
			script := fmt.Sprintf("#!/bin/sh\nif [ $1 = env ]; then echo '%s'; echo '%s'; exit; fi\n"+
				"echo '# runtime' >&2; echo 'undefined: x' >&2; exit 1\n", goroot, c.moduleCache)
			if err := os.WriteFile(filepath.Join(bin, "go"), []byte(script), 0o700); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", bin)
			w, fallback := newWorker(t, repeating)
			if want := (worker{binary: os.Args[0]}); w != want {
				t.Errorf("the worker is %+v, want %+v", w, want)
			}
			if said := fmt.Sprint(fallback); !strings.Contains(said, c.want) || strings.Contains(said, "\n") {
				t.Errorf("it says %q, want one line with %q", said, c.want)
			}
		})
	}
}
