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
	about string        // what happens, and what the figures are compared with
}

var scenarios = []scenario{
	{"capacity", (*scale).capacity, 30 * time.Minute,
		"each server has a container with 9 % of a CPU, and 48 clients. GETs, PUTs and lists run on 3, 6 and 12 " +
			"nodes. The largest cluster also gets four times the clients, and a node that hangs. Reference: Consul " +
			"and etcd under the same quota, and -against."},
	{"fleet", (*scale).fleet, 4 * time.Minute,
		"10,000 clients watch 1,000 folders of 10 keys at one gateway. A node joins, and another restarts during " +
			"the rebalance, while keys are read and up to 20 folders change each second. Reference: the gateway's CPU " +
			"before, with all clients waiting."},
	{"waiting", (*scale).waiting, 2 * time.Minute,
		"5,000 clients wait on one key, and then each on its own. Reference: the gateway's memory without them."},
	{"lists", (*scale).lists, 3 * time.Minute,
		"one client lists 1,000 keys: repeated and first time, names and values. Reference: Consul's KV, and " +
			"-against."},
	{"first-lists", (*scale).firstListCosts, time.Hour,
		"a read-only token lists folders that no cache has: 1,000 and 100,000 keys with values, 100,000 names, and a million " +
			"names or -keys, also beside a writer; three rounds or -rounds in turns. It runs only if -only names it. " +
			"Reference: the CPU time of one Consul server, up to a million keys, and -against."},
	{"whole", (*scale).whole, 10 * time.Minute,
		"?keys and ?recurse of 5 million keys; memory for each key. Reference: a tenth of the keys."},
	{"overload", (*scale).overload, 15 * time.Minute,
		"ten times the saturating clients, for each of 12 kinds of request. These rates can vary by nearly a half " +
			"between runs. Reference: the peak rate of that kind."},
	{"overload-tokens", (*scale).overloadWithTokens, 15 * time.Minute,
		"as overload, with Consul's ACL tokens. Reference: the peak rate of each kind."},
	{"tokens", (*scale).tokens, 15 * time.Minute,
		"a read-only token sends first GETs, and first lists of 10 to 100,000 keys; ten rounds in turns. " +
			"Reference: a trusted client."},
	{"many-tokens", (*scale).manyTokens, 10 * time.Minute,
		"10,000 tokens at one gateway each read a key once a second over shared connections, while no ACL changes and " +
			"while tokens are created. Then each has a connection, and reads every 5 s. Reference: the same with one token."},
	{"backup", (*scale).backup, 20 * time.Minute,
		"ringkv backup of 169,000 keys or -keys, and ringkv restore into an empty cluster; three rounds in turns. " +
			"Reference: consul snapshot save and restore at the leader of three servers, and -against. For the " +
			"servers' CPU time in a backup: ringkv export."},
	{"bulk", (*scale).bulk, 30 * time.Minute,
		"clients send transactions of 2, 8 and 64 writes. Then 100,000 keys or -keys are restored, overwritten by import " +
			"-replace, and mirrored, each beside a light client; three rounds or -rounds in turns. It runs only if -only " +
			"names it. Reference: the CPU time of three Consul servers for such transactions and for consul snapshot " +
			"restore, and -against."},
	{"week", (*scale).week, 90 * time.Minute,
		"a store gets a week of 50 Patroni clusters in fake time, and another a week of a Vault. Three nodes start on " +
			"the Vault's files, serve reads of history, and one gets an empty disk. Reference: the same keys after 70 " +
			"minutes."},
	{"large-store", (*scale).largeStore, 4 * time.Hour,
		"three nodes hold 10 million keys or -keys, each with default flags, the manual's memory limit and disk size, " +
			"and 3,000 disk reads a second. They sort their segments and are backed up, one restarts and then gets an empty disk, and the backup is " +
			"restored. Meanwhile a client holds a lock, and the status is checked. It needs root, and runs only if " +
			"-only names it."},
	{"large-vault", (*scale).largeVault, 4 * time.Hour,
		"Consul holds a Vault of a million keys or -keys, with ACLs. It is adopted, mirrored, deleted and restored by undo, " +
			"fails over and back, and is released. Flags are the defaults, a client makes 100 fenced writes a second, and all " +
			"keys are compared after each move. " +
			"It needs root, and runs only if -only names it. Reference: Consul's memory before the adoption, and -against."},
	{"large-mirror", (*scale).largeMirror, 2 * time.Hour,
		"a Vault of a million keys or -keys is imported, and mirrored at 80 ms a round trip to three nodes with the " +
			"manual's disk size, beside 100 fenced writes a second. The mirror, gateways and nodes restart, and the link " +
			"is down for ten minutes or -outage. All keys are compared after a failover and after a failback. It needs " +
			"root, and runs only if -only names it. Reference: the client without a mirror, the size of the changed " +
			"keys, and -against."},
	{"large-undo", (*scale).largeUndo, 2 * time.Hour,
		"a Vault of a million keys or -keys is imported, on disks of the manual's size for undoing a deletion of all keys. " +
			"DELETE ?recurse deletes its mount, ringkv undo restores it, and all keys are compared. It needs root, and runs " +
			"only if -only names it. Reference: -against."},
	{"large-vault-faults", (*scale).largeVaultFaults, time.Hour,
		"the moves of large-vault, with a tenth of the keys, and at least 20,000. During each move, a node and the mover's gateway " +
			"are killed, and the command is run again. It runs only if -only names it. Reference: -against."},
	{"recovery", (*scale).recovery, time.Hour,
		"a node gets an empty disk, a fourth joins, and a backup is restored, each on a cold page cache and beside eight " +
			"clients; three rounds in turns. The store has 48,000 values of 2 kB on nodes of 160 MB, and then 150,000 small " +
			"ones. It needs root, and runs only if -only names it. Reference: -against, and near sources for far ones."},
	{"key-memory", (*scale).keyMemory, 20 * time.Minute,
		"a node's memory for each of 500,000 keys or -keys, after a garbage collection. Reference: one server of " +
			"Consul, and one of etcd."},
	{"large-plans", (*scale).largePlans, 15 * time.Minute,
		"ringkv rm -r of 20,000 keys or -keys and its undo run beside a light client; two rounds in turns. Then PUTs " +
			"overwrite keys that an import and an undo have written, and folders of 1,000 keys are deleted while clients " +
			"read them. Reference: DELETE ?recurse, keys that PUTs created, and -against."},
	{"deletes", (*scale).deletes, 20 * time.Minute,
		"DELETE ?recurse of a million keys or -keys, while clients use those keys and list their parent. Then folders of " +
			"500 keys are deleted; seven rounds in turns. It runs only if -only names it. Reference: -against."},
	{"connections", (*scale).connections, 2 * time.Minute,
		"5,000 gateways each watch and read a key at one node. Then a new gateway changes it. Reference: the node " +
			"without them."},
	{"fenced", (*scale).fenced, 3 * time.Minute,
		"128 clients send check-session and set, as Vault does; seven rounds in turns. Reference: the leader of " +
			"three Consul servers."},
	{"transactions", (*scale).transactions, 3 * time.Minute,
		"128 clients send transactions that set two of 20,000 keys; seven rounds in turns. Reference: the leader of " +
			"three Consul servers."},
	{"single", (*scale).singleKeys, 5 * time.Minute,
		"GET and PUT at /v1/kv/ by wrk, twenty rounds in turns; then forty each of ?cas and PUT on one key. Reference: -against."},
	{"zones", (*scale).zones, 5 * time.Minute,
		"three zones are a simulated round trip of 40 ms apart, and for ringkv's PUTs also 150 ms. Requests are " +
			"timed in round trips, and the bytes between zones are counted. Reference: Consul and etcd, from outside " +
			"their leader's zone."},
	{"slow-server", (*scale).slowServer, 5 * time.Minute,
		"one server's disk takes 10 writes a second, or its process is paused, for 10 s under a light load. The longest " +
			"request and the errors are shown for keys, first lists and locks. ringkv and Consul have ACLs. It needs root, " +
			"and runs only if -only names it. Reference: Consul and etcd, with the fault at their leader or at a follower."},
}

// published are the scenarios whose rows go into the page of results, since the manual rests on them. The rows of the
// others are only printed, apart from a summary. capacity, zones and slow-server have tables with other columns.
var published = []string{"fleet", "waiting", "whole", "backup", "week", "large-store", "key-memory", "connections",
	"fenced", "transactions", "tokens", "many-tokens"}

// onRequest are the scenarios that run only if -only names them, since they take long or need root.
var onRequest = []string{"large-store", "large-vault", "large-mirror", "large-undo", "large-vault-faults",
	"recovery", "slow-server", "bulk", "deletes", "first-lists"}

const defaultPrograms, defaultHuge = "bin", 5_000_000

// A scale is one run of bench -scale.
type scale struct {
	// what the user may choose
	only, kinds       string
	rowText           string // first-lists has only the rows with this in their name
	programs, against string
	during            string
	huge              int
	keys              int           // 0 unless -keys is given
	age               time.Duration // 0 unless -age is given
	outage            time.Duration // 0 unless -outage is given
	agedDir           string
	try, write, list  bool
	capacityOptions

	out      io.Writer
	requests []requestKind  // those that -kinds names
	scenario string         // name of the running scenario
	dir      string         // directory of the scenario's data and logs
	running  []*deployment  // deployments that the scenario has started
	cleanups []func() error // run when those have stopped

	// what publish writes
	rows            map[string]string // each scenario's rows for its table in the page of results
	capacityColumns []capacityColumn  // nil unless capacity has finished
	zonesTable      string            // empty unless zones has finished
	slowServerTable string            // empty unless slow-server has finished
}

func (s *scale) addFlags() {
	flag.StringVar(&s.only, "only", "", "with -scale: run only these `scenarios`, of "+
		strings.Join(names(scenarios), ","))
	flag.BoolVar(&s.list, "list", false, "with -scale: describe the scenarios, and run none")
	flag.BoolVar(&s.write, "write", false,
		"with -scale and -only: replace the results that "+resultsPage+" has of these scenarios, and keep the others")
	flag.StringVar(&s.programs, "programs", defaultPrograms,
		"with -scale: `directory` with the kvnode, kvgateway and ringkv to measure")
	flag.StringVar(&s.against, "against", "",
		"with -scale: `directory` with another build, the reference of capacity, lists, first-lists, backup, bulk, recovery, "+
			"single, deletes, large-plans, large-vault, large-mirror and large-undo. It must read this version's data directories")
	flag.StringVar(&s.kinds, "kinds", "", "with -scale: overload only with these `requests`, of "+
		strings.Join(names(requestKinds), ",")+". capacity has "+strings.Join(names(capacityKinds), ","))
	flag.StringVar(&s.sizes, "sizes", standardCapacity.sizes, "with -scale: `numbers` of nodes in capacity")
	flag.StringVar(&s.profiles, "profiles", "",
		"with -scale: `directory` in which capacity, first-lists and bulk save the servers' CPU profiles")
	flag.StringVar(&s.during, "during", "",
		"with -scale: `event` during each overload, join or restart")
	flag.DurationVar(&s.age, "age", 0, "with -scale: `age` of the cluster in week, if not 168h")
	flag.DurationVar(&s.outage, "outage", 0,
		"with -scale: `duration` of the link's outage in large-mirror, if not 10m, or 10s with -try. "+
			"The measurements of the mirror's steady state shrink with it")
	flag.StringVar(&s.agedDir, "aged", "",
		"with -scale: `directory` in which week and large-store keep their files for the next run, on the file system of data/")
	flag.IntVar(&s.huge, "huge", defaultHuge,
		"with -scale: `keys` in whole. Each million takes about 1 GB of memory in the nodes")
}

func (sc scenario) String() string { return sc.name }

func (sc scenario) description() string { return sc.name + ": " + sc.about + "\n" }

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
// why, and keeps its old table in the page of results. The others still run, and are published.
func (s *scale) run(ctx context.Context) error {
	chosen, err := choose(scenarios, s.only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	if s.list {
		for _, sc := range chosen {
			s.print(sc.description() + "\n")
		}
		return nil
	}
	if s.requests, err = choose(requestKinds, s.kinds); err != nil {
		return fmt.Errorf("-kinds: %w", err)
	}
	if !slices.Contains([]string{"", "join", "restart"}, s.during) {
		return fmt.Errorf("-during is join or restart, not %q", s.during)
	}
	if s.huge < 1000 {
		return errors.New("-huge must be 1000 or more")
	}
	if s.keys != 0 && s.keys < 1000 {
		return errors.New("with -scale, -keys must be 1000 or more")
	}
	if s.age != 0 && (s.age < 2*time.Hour || s.age%time.Second != 0) {
		return errors.New("-age must be 2h or more, in whole seconds")
	}
	if s.outage != 0 && s.outage < time.Second {
		return errors.New("-outage must be 1s or more")
	}
	if s.write && !s.isStandard() {
		return errors.New("-write publishes only standard runs: leave out all options but -only")
	}
	s.print(scaleHeader)
	var problems []error
	for _, sc := range chosen {
		if slices.Contains(onRequest, sc.name) && s.only == "" {
			continue
		}
		fmt.Fprint(os.Stderr, sc.description())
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
		problems = append(problems, s.publish(resultsPage))
	}
	return errors.Join(problems...)
}

func (s *scale) runOne(ctx context.Context, sc scenario) (err error) {
	s.scenario, s.running, s.cleanups = sc.name, nil, nil
	if s.dir, err = tempDir(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, sc.limit)
	defer cancel()
	err = errors.Join(failOnDenial(ctx, func(ctx context.Context) error { return sc.run(s, ctx) }), ctx.Err())
	for _, d := range s.running {
		err = errors.Join(err, d.stop())
	}
	for _, cleanup := range s.cleanups {
		err = errors.Join(err, cleanup())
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

func micros(n float64) quantity { return quantity{n, short(n) + " µs"} }

func medianCPU(rounds []figures) quantity { return medianOf(rounds, cpuMicros, micros) }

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

// summary prints a row without a reference, which is published even if the scenario's other rows aren't.
func (s *scale) summary(what, figure string) {
	s.printRow(what, figure, "", "")
	s.rows[s.scenario] += tableRow(what, figure, "", "")
}

func (s *scale) row(what, figure, reference, ratio string) {
	s.printRow(what, figure, reference, ratio)
	if slices.Contains(published, s.scenario) {
		s.rows[s.scenario] += tableRow(what, figure, reference, ratio)
	}
}

func (s *scale) printRow(what, figure, reference, ratio string) {
	s.print(tableRow("`"+s.scenario+"`", what, figure, reference, ratio))
}

func (s *scale) print(text string) { _, _ = io.WriteString(s.out, text) }

// number writes a count with commas.
func number(n int) string { return count(float64(n)) }
