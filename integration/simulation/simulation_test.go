package simulation

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/wire"
)

var (
	oneSeed  = flag.Uint64("seed", 0, "run only this `seed`, and print its trace")
	seeds    = flag.Uint64("seeds", manySeeds, "how `many` seeds to run")
	from     = flag.Uint64("from", 1, "the first `seed`")
	worker   = flag.Uint64("worker", 0, "for the test's own processes: run every `n`th seed")
	share    = flag.Uint64("share", 0, "for the test's own processes: `which` of the n, from 0")
	fewSlots = flag.Bool("fewslots", false,
		"leave out one seed in 50, which has all slots and takes as long as the others together")
	onlyLocks = flag.Bool("locks", false, "leave out the two seeds in three whose users use no locks")
	onlyBank  = flag.Bool("bank", false, "run only the one seed in six whose users write several keys at once")
	digest    = flag.Bool("digest", false, "print a digest of each trace")
)

// TestSimulation runs seeds, each in a world of its own. It spreads them over processes with one
// processor each. With several, Go itself would decide which goroutine goes on first.
func TestSimulation(t *testing.T) {
	first, last := *from, *from+*seeds-1
	if *oneSeed != 0 {
		first, last = *oneSeed, *oneSeed
	}
	if *worker != 0 {
		runSeeds(t, first, last, *worker)
		return
	}
	processes := min(uint64(runtime.NumCPU()), last-first+1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	for i := range processes {
		running.Go(func() {
			out, err := runWorker(ctx, first, last, processes, fmt.Sprint("-share=", i))
			if ctx.Err() != nil { // one failure is enough
				return
			}
			t.Logf("%s", out)
			if err != nil {
				stop()
				t.Errorf("a run failed: %v", err)
			}
		})
	}
	running.Wait()
}

// runWorker runs a share of the seeds, one in step, in another process, and returns what it says.
func runWorker(ctx context.Context, first, last, step uint64, more ...string) (string, error) {
	args := []string{
		"-test.run=^TestSimulation$", "-test.timeout=0", "-test.v=true",
		fmt.Sprint("-worker=", step), fmt.Sprint("-seed=", *oneSeed),
		fmt.Sprint("-from=", first), fmt.Sprint("-seeds=", last-first+1),
		fmt.Sprint("-fewslots=", *fewSlots), fmt.Sprint("-locks=", *onlyLocks), fmt.Sprint("-bank=", *onlyBank),
		"-slips=" + withSlips.String(),
	}
	cmd := exec.CommandContext(ctx, os.Args[0], append(args, more...)...)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// patience is how long a run may take in real time, without its judgement. A run that takes longer
// waits for something that fake time can't move.
const patience = 5 * time.Minute

// runSeeds runs its share of the seeds one after the other, and stops at the first that fails. The slow
// seeds, which have all slots, are dealt out apart from the others, so that all processes end together.
func runSeeds(t *testing.T, first, last, step uint64) {
	began := time.Now()
	var all effort
	dealt := map[bool]uint64{}
	for s := first; s <= last; s++ {
		p := newPlan((&world{seed: s}).random("plan"))
		if *fewSlots && p.slots == nil || *onlyLocks && !p.locks || *onlyBank && !p.bank {
			continue
		}
		slow := p.slots == nil
		if dealt[slow]++; dealt[slow]%step != *share {
			continue
		}
		w := simulate(t, s)
		all.add(w)
		if *digest {
			fmt.Printf("digest %d %x\n", s, w.trace.sum())
		}
		failed := len(w.failures) > 0
		if failed || *oneSeed != 0 {
			t.Logf("trace of seed %d:\n%v", s, w.trace)
		}
		if failed {
			t.Fatalf("seed %d (repeat with %s):\n%s", s, command(s), strings.Join(w.failures, "\n"))
		}
	}
	t.Logf("%v, in %v", &all, time.Since(began).Round(time.Second))
	plain, locks, bank := all.runs-all.locks.runs-all.bank.runs, all.locks, all.bank
	if plain > 7 && (all.acked < 100*plain ||
		min(all.lists, all.told, all.compacted, all.past) < 10*plain) {
		t.Fatal("so few operations were acknowledged that it shows nothing")
	}
	if locks.runs > 3 && min(locks.acquired, locks.fenced, locks.turns, locks.frozen) < locks.runs {
		t.Fatal("so few requests for locks succeeded that it shows nothing")
	}
	if bank.runs > 7 && (min(bank.committed, bank.views) < 10*bank.runs ||
		min(bank.refused, bank.past, bank.stopped) < bank.runs/2) {
		t.Fatal("so few transactions succeeded that it shows nothing")
	}
	if plain > 7 && min(all.fast, all.twoPhase, all.retried, all.never) == 0 {
		t.Fatal("no write took one of the ways to write, so the runs say nothing about it")
	}
}

func command(seed uint64) string {
	return fmt.Sprintf("go test ./integration/simulation -run '^TestSimulation$' -seed %d -slips=%s -v", seed, withSlips)
}

// An effort is how much a number of runs did.
type effort struct {
	runs, acked, placements, unknown, failed int
	fast, twoPhase, retried                  int // writes, as package coordinator counts them
	never, accepted                          int // rejections that say so
	lists, told, compacted                   int // see world
	past, refused                            int // questions about the past
	served, unserved                         int // statuses that reads confirmed
	locks                                    lockEffort
	bank                                     bankEffort
}

func (e *effort) add(w *world) {
	if w.slips != nil { // such a run checks by itself that its clients were served
		return
	}
	e.runs++
	if w.locks != nil {
		e.locks.add(w.locks)
	}
	if w.bank != nil {
		e.bank.add(w.bank)
	}
	e.placements += w.written
	ok, unknown, failed := w.outcomes()
	e.acked, e.unknown, e.failed = e.acked+ok, e.unknown+unknown, e.failed+failed
	e.fast += w.counted("fast_writes")
	e.twoPhase += w.counted("two_phase_writes")
	e.retried += w.counted("retried_writes")
	e.never += w.net.had[wire.HeldNever]
	e.accepted += w.net.had[wire.HeldAccepted]
	e.lists += w.lists
	e.told += w.told
	e.compacted += w.compacted
	e.past += len(w.past.asked)
	e.refused += w.past.refused
	e.served, e.unserved = e.served+w.compared[0], e.unserved+w.compared[1]
}

// counted returns what the coordinators of a run have counted under that name.
func (w *world) counted(name string) (n int) {
	families, err := w.registry.Gather()
	if err != nil {
		w.fail("metrics can't be gathered: %v", err)
	}
	for _, f := range families {
		if f.GetName() == "ringkv_coordinator_"+name+"_total" {
			n = int(f.GetMetric()[0].GetCounter().GetValue())
		}
	}
	return n
}

func (e *effort) String() string {
	return fmt.Sprintf("%d runs, %d placements; "+
		"operations: %d acknowledged, %d unknown, %d failed; "+
		"writes: %d fast, %d in two phases, %d retried; "+
		"rejections: %d say never held, %d accepted; "+
		"%d complete lists, waiting clients were told of %d changes; %d compactions; "+
		"of the past: %d answers, %d refusals; statuses confirmed: %d served, %d not; locks: %+v; banks: %+v",
		e.runs, e.placements, e.acked, e.unknown, e.failed,
		e.fast, e.twoPhase, e.retried, e.never, e.accepted, e.lists, e.told, e.compacted,
		e.past, e.refused, e.served, e.unserved, e.locks, e.bank)
}

// TestRepeats runs each of some seeds until it has made the same trace twice: what can't be
// repeated can't be understood.
//
// Two runs don't always suffice, and a few seeds need many. Go takes the processor from a goroutine
// after ten milliseconds of real time, and lets chance decide where a select could go two ways. On
// a busy machine that disturbs most runs, so time is the bound. If anything else were left to
// chance, no two traces would ever be the same: each has thousands of lines.
func TestRepeats(t *testing.T) {
	if racing {
		t.Skip("the race detector changes the order of things from run to run")
	}
	const seeds, most = 16, 4
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	seen := map[string]bool{}
	repeated := map[uint64]bool{}
	for i := uint64(0); len(repeated) < most && ctx.Err() == nil; i++ {
		if seed := 1 + i%seeds; !repeated[seed] && repeats(ctx, t, seed, seen) {
			repeated[seed] = true
		}
	}
	if len(repeated) < most {
		t.Errorf("only %d of %d seeds have made the same trace twice, and %d traces were seen",
			len(repeated), seeds, len(seen))
	}
}

// repeats reports whether one of four runs of a seed makes the trace of an earlier one. The
// earlier traces are in seen, and repeats adds the new ones.
func repeats(ctx context.Context, t *testing.T, seed uint64, seen map[string]bool) bool {
	t.Helper()
	for range 4 {
		out, err := runWorker(ctx, seed, seed, 1, "-digest", "-fewslots=true") // all slots take too long
		if ctx.Err() != nil {
			return false
		}
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		for line := range strings.Lines(out) { // each names its seed
			if !strings.HasPrefix(line, "digest ") {
				continue
			}
			if seen[line] {
				return true
			}
			seen[line] = true
		}
	}
	return false
}
