//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"
)

// A scenario starts the clusters that it needs, and prints rows of the table.
type scenario struct {
	name  string
	run   func(*scale, context.Context) error
	limit time.Duration // after which it is cancelled, whatever the cluster does
}

var scenarios = []scenario{
	{"growth", (*scale).growth, 6 * time.Minute},
	{"adopted", (*scale).adopted, 2 * time.Minute},
	{"fleet", (*scale).fleet, 4 * time.Minute},
	{"change", (*scale).change, 3 * time.Minute},
	{"change-apart", (*scale).changeApart, 3 * time.Minute},
	{"busy-folder", (*scale).busyFolder, 3 * time.Minute},
	{"rolling-restart", (*scale).rollingRestart, 4 * time.Minute},
	{"waiting", (*scale).waiting, 2 * time.Minute},
	{"stream", (*scale).streamLarge, 3 * time.Minute},
	{"stream-tokens", (*scale).streamTokens, 3 * time.Minute},
	{"stream-stalled", (*scale).streamStalled, 2 * time.Minute},
	{"stream-resume", (*scale).streamResume, 5 * time.Minute},
	{"small-list", (*scale).smallList, 2 * time.Minute},
	{"lists", (*scale).lists, 3 * time.Minute},
	{"separator", (*scale).separator, 3 * time.Minute},
	{"whole", (*scale).whole, 10 * time.Minute},
	{"overload", (*scale).overload, 15 * time.Minute},
	{"overload-tokens", (*scale).overloadWithTokens, 15 * time.Minute},
	{"diff", (*scale).diff, 3 * time.Minute},
	{"du", (*scale).du, 2 * time.Minute},
	{"backup", (*scale).backup, 3 * time.Minute},
	{"delete", (*scale).deleteFolder, 2 * time.Minute},
	{"connections", (*scale).connections, 2 * time.Minute},
	{"idle-fleet", (*scale).idleFleet, 4 * time.Minute},
	{"fill", (*scale).fillNode, 5 * time.Minute},
	{"tombstones", (*scale).tombstones, 15 * time.Minute},
	{"hot-key", (*scale).hotKey, 2 * time.Minute},
	{"counter", (*scale).counter, 4 * time.Minute},
	{"counter-apart", (*scale).counterApart, 4 * time.Minute},
	{"fenced", (*scale).fenced, 3 * time.Minute},
	{"transactions", (*scale).transactions, 3 * time.Minute},
	{"single", (*scale).singleKeys, 5 * time.Minute},
}

// unpublished scenarios have no rows in the README's table of results. lists and single are for comparing two
// builds, and `make bench` writes the figures of their workloads. growth has a table of its own.
var unpublished = []string{"lists", "single", "growth", onRequest}

// onRequest is the scenario that runs only if -only names it, since it waits for five minutes.
const onRequest = "tombstones"

const defaultPrograms, defaultLarge, defaultHuge = "bin", 1_000_000, 5_000_000

// A scale is one run of bench -scale.
type scale struct {
	// what the user may choose
	only, kinds       string
	programs, against string
	during            string
	large, huge       int
	try, write        bool

	out      io.Writer
	requests []requestKind // those that -kinds names
	scenario string        // name of the running scenario
	dir      string        // for its data and logs
	running  []*deployment // that it has started

	// what publish writes
	rows          map[string]string // each scenario's rows for the README's table of results
	growthColumns []clusterLoads    // nil unless growth has finished
}

func (s *scale) addFlags() {
	flag.StringVar(&s.only, "only", "", "with -scale: run only these `scenarios`, of "+
		strings.Join(names(scenarios), ","))
	flag.BoolVar(&s.write, "write", false,
		"with -scale and -only: replace the results of these scenarios in "+readme+", and keep the others")
	flag.StringVar(&s.programs, "programs", defaultPrograms,
		"with -scale: `directory` with the kvnode, kvgateway and ringkv to measure")
	flag.StringVar(&s.against, "against", "",
		"with -scale: `directory` with another build, the reference of lists, fill and single")
	flag.StringVar(&s.kinds, "kinds", "", "with -scale: overload only with these `requests`, of "+
		strings.Join(names(requestKinds), ","))
	flag.StringVar(&s.during, "during", "",
		"with -scale: `event` during each overload, join or restart")
	flag.IntVar(&s.large, "large", defaultLarge, "with -scale: `keys` in separator and diff")
	flag.IntVar(&s.huge, "huge", defaultHuge,
		"with -scale: `keys` in whole. Each million takes about 1 GB of memory in the nodes")
}

func (sc scenario) String() string { return sc.name }

func names[T fmt.Stringer](all []T) (names []string) {
	for _, one := range all {
		names = append(names, one.String())
	}
	return names
}

// choose returns those that a list with commas names, or all if it is empty.
func choose[T fmt.Stringer](all []T, list string) (chosen []T, err error) {
	if list == "" {
		return all, nil
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(names(all), name)
		if i < 0 {
			return nil, fmt.Errorf("%q is none of %s", name, strings.Join(names(all), ","))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// run prints the table row by row, and then publishes it. A scenario that fails gets a row that says
// why, and keeps its old rows in the README. The others still run, and are published.
func (s *scale) run(ctx context.Context) error {
	chosen, err := choose(scenarios, s.only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	if s.requests, err = choose(requestKinds, s.kinds); err != nil {
		return fmt.Errorf("-kinds: %w", err)
	}
	if !slices.Contains([]string{"", "join", "restart"}, s.during) {
		return fmt.Errorf("-during is join or restart, not %q", s.during)
	}
	if min(s.large, s.huge) < 1000 {
		return errors.New("-large and -huge must be 1000 or more")
	}
	if s.write && !s.isStandard() {
		return errors.New("-write publishes only standard runs: leave out all options but -only")
	}
	s.print(scaleHeader)
	var problems []error
	for _, sc := range chosen {
		if sc.name == onRequest && s.only == "" {
			continue
		}
		began := time.Now()
		if err := s.runOne(ctx, sc); err != nil {
			s.note("**did not finish**", strings.SplitN(err.Error(), "\n", 2)[0])
			delete(s.rows, sc.name)
			problems = append(problems, fmt.Errorf("%s: %w", sc.name, err))
		}
		fmt.Fprintf(os.Stderr, "%s took %v\n", sc.name, time.Since(began).Round(time.Second))
		if ctx.Err() != nil {
			break
		}
	}
	s.print("\n" + machine() + "\n")
	if s.try {
		s.print("With -try, the sizes are too small for these figures to mean anything.\n")
	}
	if ctx.Err() == nil {
		problems = append(problems, s.publish(readme))
	}
	return errors.Join(problems...)
}

func (s *scale) runOne(ctx context.Context, sc scenario) (err error) {
	s.scenario, s.running = sc.name, nil
	if s.dir, err = tempDir(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, sc.limit)
	defer cancel()
	err = errors.Join(sc.run(s, ctx), ctx.Err())
	for _, d := range s.running {
		err = errors.Join(err, d.stop())
	}
	debug.FreeOSMemory() // now, and not during the next measurement
	if err != nil {
		return fmt.Errorf("%w\nthe logs are in %s", err, s.dir)
	}
	return os.RemoveAll(s.dir)
}

// sized returns the full size of something, or the tiny one with -try.
func sized[T any](s *scale, full, tiny T) T {
	if s.try {
		return tiny
	}
	return full
}

// A quantity is a figure, and how the table shows it.
type quantity struct {
	value float64
	text  string
}

func duration(d time.Duration) quantity {
	if d >= time.Second {
		return quantity{d.Seconds(), short(d.Seconds()) + " s"}
	}
	return quantity{d.Seconds(), short(d.Seconds()*1000) + " ms"}
}

func size(bytes float64) quantity {
	switch {
	case bytes >= 1<<20:
		return quantity{bytes, short(bytes/(1<<20)) + " MiB"}
	case bytes >= 1000:
		return quantity{bytes, short(bytes/1000) + " kB"}
	}
	return quantity{bytes, count(bytes) + " B"}
}

func perSecond(rate float64) quantity { return quantity{rate, count(rate) + "/s"} }

// withSpread shows a figure that sums up several rounds, with the lowest and the highest of them.
func withSpread(figure float64, rounds []float64, show func(float64) quantity) quantity {
	q := show(figure)
	if len(rounds) > 1 {
		q.text += fmt.Sprintf(" (%s to %s)", show(slices.Min(rounds)).text, show(slices.Max(rounds)).text)
	}
	return q
}

// medianOf shows the median of one figure, with its spread.
func medianOf(rounds []figures, of func(figures) float64, show func(float64) quantity) quantity {
	var values []float64
	for _, f := range rounds {
		values = append(values, of(f))
	}
	return withSpread(median(rounds, of), values, show)
}

func medianRate(rounds []figures) quantity { return medianOf(rounds, rate, perSecond) }

func medianCPU(rounds []figures) quantity {
	return medianOf(rounds, cpuMicros, func(micros float64) quantity { return quantity{micros, short(micros) + " µs"} })
}

// compare prints a row with a figure, its reference, and the ratio of the two.
func (s *scale) compare(what string, own quantity, name string, reference quantity) {
	ratio := "–"
	if reference.value > 0 {
		ratio = short(own.value / reference.value)
	}
	s.row(what, own.text, name+": "+reference.text, ratio)
}

// note prints a row without a reference.
func (s *scale) note(what, figure string) { s.row(what, figure, "", "") }

func (s *scale) row(what, figure, reference, ratio string) {
	line := fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", s.scenario, what, figure, reference, ratio)
	s.print(line)
	if !slices.Contains(unpublished, s.scenario) {
		s.rows[s.scenario] += line
	}
}

func (s *scale) print(text string) { _, _ = io.WriteString(s.out, text) }

// number writes a count with commas.
func number(n int) string { return count(float64(n)) }
