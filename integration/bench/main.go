//go:build linux

// Program bench is what `make bench` and `make scale` start.
//
// Without -scale it measures ringkv beside Consul's own KV and etcd, in turns on this machine, and
// writes what it finds into deploy/docs/benchmarks.md. All systems are up all the time, and one of
// them is under load. The load comes from wrk with the script kv.lua, from folders.go, and for etcd
// from the program in etcd/. vault.go measures Vault's workload on a cluster of its own. Start
// reading at bench.run.
//
// With -scale it runs the scenarios in scale_*.go, each on clusters of its own, and prints a table,
// of which a whole run, or one with -write, writes a part into that page. Start reading at scale.run.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"ringkv/deploy/subprocess"
)

// A bench is one run.
type bench struct {
	// what the user may choose
	rounds   int
	each     time.Duration
	nodes    int
	keys     int
	wanted   string // systems
	rows     string // only those with this in their name
	try      bool
	headline bool // only the main rows
	vault    bool // only Vault's workload

	alone    bool    // only a single system is measured, and only its first two rows
	memory   float64 // resident bytes that a system takes when it runs alone
	failures []error // measurements that failed, which the tables mark

	dir       string // holds data and logs
	processes meter  // they end with the run
	systems   []system
	consuls   []subprocess.Consul // the servers of the system "Consul KV"
}

func main() {
	b := new(bench)
	flag.IntVar(&b.rounds, "rounds", standardCapacity.rounds, "how often each measurement is made; the median counts")
	flag.DurationVar(&b.each, "each", standardCapacity.each, "how long one measurement takes")
	flag.IntVar(&b.nodes, "nodes", 3, "how many nodes ringkv has")
	flag.IntVar(&b.keys, "keys", 10_000,
		"how many keys there are. With -scale: the keys in first-lists, backup, bulk, deletes, large-store, large-vault, large-mirror, "+
			"large-undo, large-plans and key-memory, whose defaults -list shows")
	flag.StringVar(&b.wanted, "systems", standardCapacity.systems, "which systems are measured")
	flag.BoolVar(&b.try, "try", false,
		"print the tables, and leave "+resultsPage+" alone. With -scale: use tiny sizes, for a quick check")
	flag.BoolVar(&b.headline, "headline", false,
		"measure and print only the main rows of the first table. "+
			"With -scale: capacity leaves out overload and the node that hangs")
	flag.BoolVar(&b.vault, "vault", false, "measure and print only the table of Vault's workload")
	flag.StringVar(&b.rows, "rows", "",
		"measure and print only the rows of the first tables with this `text` in their name. With -scale: those of first-lists")
	atScale := flag.Bool("scale", false,
		"measure many keys, watchers and gateways, and overload, and print a table")
	s := &scale{out: os.Stdout, rows: map[string]string{}}
	s.addFlags()
	flag.Parse()
	s.systems, s.rounds, s.each, s.headline = b.wanted, b.rounds, b.each, b.headline
	s.rowText = b.rows
	flag.Visit(func(f *flag.Flag) {
		if f.Name == "keys" {
			s.keys = b.keys
		}
	})
	run := func(ctx context.Context) error { return failOnDenial(ctx, b.run) }
	if s.try = b.try; *atScale {
		run = s.run
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run measures all systems beside each other, and then some clusters that have the machine alone.
func (b *bench) run(ctx context.Context) error {
	// The user's settings, such as a token file or certificates, are meant for another Consul.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONSUL_") {
			_ = os.Unsetenv(name) // fails only for an invalid name
		}
	}
	if b.vault {
		return b.measureVault(ctx)
	}
	if !slices.ContainsFunc(workloads, b.wants) {
		return fmt.Errorf("-rows: no row has %q in its name; %s lists them", b.rows, resultsPage)
	}
	results, err := b.session(ctx)
	if err != nil {
		return err
	}
	if !b.headline || b.rows != "" {
		fmt.Print(b.table(loadTable, results))
	}
	if b.rows != "" {
		fmt.Print(b.tables(results))
		return errors.Join(b.failures...)
	}
	if b.headline {
		fmt.Print(b.headlineTable(results))
		return errors.Join(b.failures...)
	}
	err = b.write("tables", b.tables(results))
	// The chart has bars for all three systems, and can't show a failure.
	complete := len(b.failures) == 0 && len(b.mainSystems()) == 3
	if complete && !b.try {
		err = errors.Join(err, os.WriteFile(chartFile, []byte(b.chart(results[:2])), 0o644))
	}
	if err == nil && strings.Contains(b.wanted, "ringkv") && strings.Contains(b.wanted, "consul") {
		err = b.measureVault(ctx)
	}
	if err == nil && !b.try {
		err = b.measureClusters(ctx)
	}
	return errors.Join(err, errors.Join(b.failures...))
}

// session starts the systems, measures them in turns, and stops them.
func (b *bench) session(ctx context.Context) (results []result, err error) {
	if b.dir, err = tempDir(); err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, b.processes.kill()); err == nil {
			err = os.RemoveAll(b.dir)
		} else {
			err = fmt.Errorf("%w\nthe logs are in %s", err, b.dir)
		}
	}()
	if err := b.startSystems(ctx); err != nil {
		return nil, err
	}
	if results, err = b.measureAll(ctx); err == nil && b.alone {
		b.memory = b.processes.Memory()
	}
	return results, err
}

// tempDir makes a directory for data and logs. It is on a disk, while /tmp may be in memory.
func tempDir() (string, error) {
	if err := os.MkdirAll("data", 0o755); err != nil {
		return "", err
	}
	return os.MkdirTemp("data", "bench-")
}

// A workload is one row of the tables.
type workload struct {
	name string
	// what is how many of a hundred requests write; or keys, recurse, cas, txn, watch-key, watch-folder,
	// watch-stream or watch-stream-key.
	what       string
	bytes      int // size of a value, or inFolders or inLargeFolder
	clients    int
	headline   bool // -headline measures it
	unlisted   bool // each list has a prefix that wasn't listed before
	consistent bool // GETs have ?consistent
}

// These stand for the keys of bench.folders, in place of the size of a value.
const inFolders, inLargeFolder = 0, -1

// fileBytes is the size of a large configuration file.
const fileBytes = 100 << 10

// keysOf returns how many keys have values of a size. A fleet reads few large files, and reads them often.
func (b *bench) keysOf(size int) int {
	if size == fileBytes {
		return 32
	}
	return b.keys
}

func (w workload) usesFolders() bool { return w.bytes == inFolders || w.bytes == inLargeFolder }

var workloads = []workload{
	{name: "PUT 100 B, 64 clients", what: "100", bytes: 100, clients: 64, headline: true},
	{name: "GET 100 B, 64 clients", what: "0", bytes: 100, clients: 64, headline: true},
	{name: "95 % GET 100 B, 64 clients", what: "5", bytes: 100, clients: 64},
	{name: "PUT 100 B, 1 client", what: "100", bytes: 100, clients: 1, headline: true},
	{name: "GET 100 B, 1 client", what: "0", bytes: 100, clients: 1, headline: true},
	{name: "GET 100 B, 1 client, `?consistent`", what: "0", bytes: 100, clients: 1, consistent: true, headline: true},
	{name: "PUT 100 B, 512 clients", what: "100", bytes: 100, clients: 512},
	{name: "GET 100 B, 512 clients", what: "0", bytes: 100, clients: 512},
	{name: "PUT 10 KiB, 64 clients", what: "100", bytes: 10 << 10, clients: 64},
	{name: "GET 10 KiB, 64 clients", what: "0", bytes: 10 << 10, clients: 64},
	{name: "GET 100 KiB of 32 keys, 16 clients", what: "0", bytes: fileBytes, clients: 16},
	{name: "transaction of 64 reads, 16 clients", what: "txn", clients: 16},
	{name: "list 1,000 keys, repeated", what: "keys", clients: 1},
	{name: "list 1,000 keys, first time", what: "keys", clients: 1, unlisted: true},
	{name: "list 1,000 keys and values, repeated", what: "recurse", clients: 1, headline: true},
	{name: "list 1,000 keys and values, first time", what: "recurse", clients: 1, unlisted: true,
		headline: true},
	{name: "list 100,000 keys and values, first time", what: "recurse", bytes: inLargeFolder, clients: 1,
		unlisted: true},
	{name: "watch a key, 1,000 clients", what: "watch-key", clients: 1000},
	{name: "watch a folder of 1,000 keys, 100 clients", what: "watch-folder", clients: 100,
		headline: true},
	{name: "stream a key, 1,000 clients", what: "watch-stream-key", clients: 1000},
	{name: "stream a folder of 1,000 keys, 100 clients", what: "watch-stream", clients: 100,
		headline: true},
	{name: "`?cas` on one key, 16 clients", what: "cas", clients: 16, headline: true},
}

// wants reports whether the options select a row.
func (b *bench) wants(w workload) bool {
	return (!b.headline || w.headline) && strings.Contains(w.name, b.rows)
}

// figures are of one measurement.
type figures struct {
	rate     float64 // requests a second
	p50, p99 time.Duration
	load     float64       // how much of the machine's CPU time the load generator took, in percent
	cpu      time.Duration // the servers' CPU time for each answer; 0 if it wasn't measured
}

// A result is the figures of one workload: for each system those of all rounds, or none.
type result struct {
	workload workload
	rounds   [][]figures
	failed   map[int]bool // by system
}

// measureAll goes through all workloads and systems. Another system comes first in each round.
func (b *bench) measureAll(ctx context.Context) ([]result, error) {
	var results []result
	for i, w := range workloads {
		if (!b.alone || i < 2) && b.wants(w) {
			results = append(results, result{w, make([][]figures, len(b.systems)), map[int]bool{}})
		}
	}
	for _, size := range []int{100, inFolders, 10 << 10, fileBytes, inLargeFolder} {
		if !slices.ContainsFunc(results, func(r result) bool { return r.workload.bytes == size }) {
			continue
		}
		if err := b.fill(ctx, size); err != nil {
			return nil, err
		}
		for round := range b.rounds {
			for _, r := range results {
				for i := range b.systems {
					at := (i + round) % len(b.systems)
					s := b.systems[at]
					if r.workload.bytes != size || !s.does(r.workload) || r.failed[at] {
						continue
					}
					f, err := b.measure(ctx, s, r.workload)
					if err != nil {
						err = fmt.Errorf("%s of %s: %w", r.workload.name, s.name, err)
						if _, down := b.await(ctx, s); down != nil || b.alone {
							return nil, err
						}
						r.rounds[at], r.failed[at], b.failures = nil, true, append(b.failures, err)
						continue
					}
					r.rounds[at] = append(r.rounds[at], f)
					fmt.Printf("round %d of %d  %-42s %-23s %8s/s  p99 %v\n", round+1, b.rounds,
						r.workload.name, s.name, short(f.rate), f.p99.Round(10*time.Microsecond))
				}
			}
		}
	}
	return results, nil
}

// measure loads one system. If the system doesn't stay whole it begins again, three times at most:
// a group may lose its leader on a machine that is short of CPU. An error status that wrk gets from a whole system is
// final, since it may be a 403.
func (b *bench) measure(ctx context.Context, s system, w workload) (f figures, err error) {
	for range 3 {
		before, whole := b.await(ctx, s)
		if whole != nil {
			return f, whole
		}
		var all pids // the last measurement, or the loading of keys, may have left work behind in any system
		for _, i := range b.mainSystems() {
			all = append(all, b.systems[i].programs...)
		}
		all.settle(ctx)
		load := b.generate
		if w.usesFolders() && !s.grpc {
			load = b.inFolders
		}
		f, err = load(ctx, s, before, w)
		after, changed := s.url(ctx)
		if changed != nil || after != before {
			err = errors.Join(err, fmt.Errorf("it did not stay whole: %s, then %s (%w)", before, after, changed))
		} else if err == nil || errors.Is(err, errErrorStatus) {
			return f, err
		}
		if ctx.Err() != nil {
			return f, ctx.Err()
		}
		fmt.Printf("again: %s of %s: %v\n", w.name, s.name, err)
	}
	return f, err
}
