package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"ringkv/integration/harness/tier"
)

// The values of -runtime.
const (
	stock     = "stock"
	repeating = "repeating"
)

// racing says that the race detector is on, with which Go runs goroutines in a random order.
var racing = tier.UnderRace(true, false)

// A worker is a test binary of this package, which runs each seed in a process of its own. That
// process has one processor: with several, the kernel would decide which goroutine goes on first.
type worker struct {
	binary  string
	repeats bool   // the binary has the repeating runtime
	garbage string // the value of garbageVariable
	traces  bool   // reports have a trace even if the run passes
}

// A report is what a worker says of one seed.
type report struct {
	Failures []string
	History  string // the file with the history of a failed run
	Trace    string
	Effort   []int // see effort.counters
}

// newWorker returns a worker with the named runtime. If the repeating runtime can't be built, it
// returns a worker with the stock runtime, and one line that says why.
func newWorker(t *testing.T, name string) (w worker, fallback error) {
	t.Helper()
	switch name {
	case stock:
	case repeating:
		binary, err := buildRepeating(t.Context(), t.TempDir())
		if err == nil {
			return worker{binary: binary, repeats: true, garbage: "64MiB"}, nil
		}
		fallback = fmt.Errorf("using Go's stock runtime, on which a seed may not repeat: %w", err)
	default:
		t.Fatalf("-runtime is %q, want %s or %s", name, stock, repeating)
	}
	return worker{binary: os.Args[0]}, fallback
}

// buildRepeating builds this package's tests in dir, with the repeating runtime. The first build
// compiles the standard library and all dependencies. Later ones find them in Go's build cache.
func buildRepeating(ctx context.Context, dir string) (binary string, err error) {
	if racing {
		return "", errors.New("the race detector shuffles goroutines")
	}
	env, err := runGo(ctx, "env", "GOROOT", "GOMODCACHE")
	if err != nil {
		return "", err
	}
	goroot, moduleCache, _ := strings.Cut(env, "\n")
	overlay, err := writeOverlay(dir, goroot, moduleCache, runtimeEdits)
	if err != nil {
		return "", err
	}
	binary = filepath.Join(dir, "simulation.test")
	_, err = runGo(ctx, "test", "-c", "-vet=off", "-trimpath", "-tags=nomsgpack", "-overlay", overlay,
		"-o", binary, ".")
	return binary, err
}

// runGo returns what the go command prints. Its error is one line.
func runGo(ctx context.Context, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "go", args...)
	// Build flags are part of what decides a trace, so they are the same with and without make.
	cmd.Stderr, cmd.Env = &stderr, append(os.Environ(), "CGO_ENABLED=0")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w: %.300q", args[0], err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// run runs one seed. An error means that the process crashed, not that the run broke a promise.
func (w worker) run(ctx context.Context, dir string, seed uint64) (r report, err error) {
	path := filepath.Join(dir, fmt.Sprint(seed, ".json"))
	cmd := exec.CommandContext(ctx, w.binary, "-test.run=^TestSimulation$", "-test.timeout=0",
		fmt.Sprint("-seed=", seed), "-report="+path, fmt.Sprint("-digest=", w.traces),
		"-histories="+*histories, "-slips="+withSlips.value, "-status="+withStatus.value,
		"-growth="+withGrowth.value, "-distances="+withDistances.value, fmt.Sprint("-snapshots=", *withSnapshots),
		"-stuck="+runTimeout.String())
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1")
	if w.repeats {
		cmd.Env = append(cmd.Env, "GOGC=off", "GOMEMLIMIT=off",
			fmt.Sprint(seedVariable, "=", seed), garbageVariable+"="+w.garbage)
	} else {
		cmd.Env = append(cmd.Env, "GOGC=200")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return r, fmt.Errorf("%w\n%s", err, out)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return r, err
	}
	return r, errors.Join(json.Unmarshal(data, &r), os.Remove(path))
}

// runAll runs the seeds on all processors, and calls passed for each, one call at a time. The first
// seed that fails ends the test.
func (w worker) runAll(t *testing.T, seeds []uint64, passed func(seed uint64, r report)) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dir := t.TempDir()
	queue := make(chan uint64, len(seeds))
	for _, seed := range seeds {
		queue <- seed
	}
	close(queue)
	var mu sync.Mutex
	finish := func(seed uint64, r report, err error) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case ctx.Err() != nil: // one failure is enough
		case err != nil:
			stop()
			t.Errorf("seed %d crashed (%s): %v", seed, w.howToRepeat(seed), err)
		case len(r.Failures) > 0:
			stop()
			t.Logf("trace of seed %d:\n%s", seed, r.Trace)
			t.Errorf("seed %d (%s):\n%s\nJudge its history again with\n"+
				"go test ./integration/simulation -run '^TestSimulation$' -judge %s -v",
				seed, w.howToRepeat(seed), strings.Join(r.Failures, "\n"), r.History)
		default:
			passed(seed, r)
		}
	}
	var running sync.WaitGroup
	for range runtime.NumCPU() {
		running.Go(func() {
			for seed := range queue {
				r, err := w.run(ctx, dir, seed)
				finish(seed, r, err)
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		t.FailNow()
	}
}

func (w worker) howToRepeat(seed uint64) string {
	command := fmt.Sprintf("go test ./integration/simulation -run '^TestSimulation$' -seed %d -slips=%s "+
		"-status=%s -growth=%s -distances=%s -snapshots=%t -v", seed, withSlips.value, withStatus.value, withGrowth.value,
		withDistances.value, *withSnapshots)
	if w.repeats {
		return "repeat with " + command
	}
	return "on the stock runtime; try " + command + ", and if that passes, add -runtime stock -count 20"
}

// work is the worker's side of run.
func work(t *testing.T, seed uint64, reportFile string) {
	w := simulate(t, seed)
	var e effort
	e.add(w)
	r := report{Failures: w.failures}
	for _, n := range e.counters() {
		r.Effort = append(r.Effort, *n)
	}
	if len(r.Failures) > 0 || *digest {
		r.Trace = w.trace.String()
	}
	var err error
	if len(r.Failures) > 0 {
		if r.History, err = w.saveHistory(*histories); err != nil {
			t.Fatalf("%s\nsaving the history: %v", strings.Join(r.Failures, "\n"), err)
		}
	}
	data, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(reportFile, data, 0o600); err != nil {
		t.Fatal(err)
	}
}
