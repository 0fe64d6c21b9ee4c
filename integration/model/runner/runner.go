// Package runner plays the seeds of a model. It has the flags -runs, -from and -seed, and the two
// searches that all models share: no history may fail with all rules, and some history must fail
// without each one. It knows nothing of what a history is.
package runner

import (
	"flag"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
)

// A Log prints a step of a history. It is nil unless the steps are wanted.
type Log = func(format string, args ...any)

// A Play plays the history of a seed, and returns an error if clients can tell that something is wrong.
type Play func(seed int, log Log) error

// A Runner holds the flags of a model's tests.
type Runner struct {
	Runs int // number of histories that a search plays

	from, only int
	scenes     int
}

// New registers the flags. runs is the default of -runs. A model has so many scenes, and a seed
// plays the scene seed%scenes.
func New(runs, scenes int) *Runner {
	debug.SetGCPercent(800) // histories make much garbage, and keep nothing
	r := &Runner{scenes: scenes}
	flag.IntVar(&r.Runs, "runs", runs, "how `many` random histories to play")
	flag.IntVar(&r.from, "from", 0, "the first `seed` of TestHistories")
	flag.IntVar(&r.only, "seed", -1, "play only this `seed`, and print each step with -v")
	return r
}

// Histories plays the seeds that the flags ask for on all processors, and ends the test if one fails.
// Each goroutine calls newPlay once, so that it can reuse a world. Histories returns false if it has
// played only the one seed of -seed, which is too little for statistics.
func (r *Runner) Histories(t *testing.T, newPlay func() Play) (all bool) {
	t.Helper()
	if r.only >= 0 {
		if err := newPlay()(r.only, t.Logf); err != nil {
			t.Fatal(err)
		}
		return false
	}
	var played atomic.Int64
	var players sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		play := newPlay()
		players.Go(func() {
			for i := int(played.Add(1) - 1); i < r.Runs && !t.Failed(); i = int(played.Add(1) - 1) {
				if err := play(r.from+i, nil); err != nil {
					t.Errorf("%v\nsee each step with -run Histories -seed %d -v", err, r.from+i)
				}
			}
		})
	}
	if players.Wait(); t.Failed() {
		t.FailNow()
	}
	return true
}

// Needed checks that a rule is needed: some history fails without it, and passes with it. The search
// begins at a known seed. If a change of the model has made that harmless, it goes on in the same scene.
func (r *Runner) Needed(t *testing.T, known int, without, with func(seed int) error) {
	t.Helper()
	for i := range r.Runs {
		seed := known + i*r.scenes
		damage := without(seed)
		if damage == nil {
			continue
		}
		if seed != known {
			t.Logf("put seed %d in the place of %d", seed, known)
		}
		t.Log(damage)
		if err := with(seed); err != nil {
			t.Errorf("seed %d is wrong with the rule, too: %v", seed, err)
		}
		return
	}
	t.Errorf("%d histories without this rule are all right: is it needed? Search with more -runs, and -v", r.Runs)
}
