//go:build linux

// Program bench is what `make bench` starts. It measures ringkv beside Consul's own KV and etcd, in
// turns on this machine, and writes what it finds into deploy/bench/README.md.
//
// All systems are up all the time, and one of them is under load. The load comes from wrk, with the
// script kv.lua, and for etcd from the program in etcd/. Start reading at bench.run.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"ringkv/deploy/process"
)

// A bench is one run.
type bench struct {
	// what the user may choose
	rounds int
	each   time.Duration
	nodes  int
	keys   int
	wanted string // systems
	try    bool

	alone   bool    // only a single system is measured, and only its first two rows
	godebug string  // a setting of Go's runtime, for all programs that are started
	memory  float64 // of a system that is alone, in MiB

	dir       string // for data and logs
	processes []*process.Process
	systems   []system
}

func main() {
	b := new(bench)
	flag.IntVar(&b.rounds, "rounds", 3, "how often each measurement is made; the median counts")
	flag.DurationVar(&b.each, "each", 2*time.Second, "how long one measurement takes")
	flag.IntVar(&b.nodes, "nodes", 3, "how many nodes ringkv has")
	flag.IntVar(&b.keys, "keys", 10_000, "how many keys there are")
	flag.StringVar(&b.wanted, "systems", "ringkv,consul,etcd", "which systems are measured")
	flag.BoolVar(&b.try, "try", false,
		"print the tables, and leave the README alone. With -scale: use tiny sizes, for a quick check")
	atScale := flag.Bool("scale", false,
		"measure many keys, watchers and gateways, and overload, and print a table")
	s := &scale{out: os.Stdout}
	s.addFlags()
	flag.Parse()
	run := b.run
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
	// Otherwise ringkv would use the Consul, or the gateway, that the user's own tools use.
	if err := os.Unsetenv("CONSUL_HTTP_ADDR"); err != nil {
		return err
	}
	results, err := b.session(ctx)
	if err != nil {
		return err
	}
	if err := b.write("tables", b.tables(results)); err != nil || b.try {
		return err
	}
	if err := os.WriteFile(chartFile, []byte(b.chart(results[:2])), 0o644); err != nil {
		return err
	}
	return b.measureClusters(ctx)
}

// session starts the systems, measures them in turns, and stops them.
func (b *bench) session(ctx context.Context) (results []result, err error) {
	if b.dir, err = tempDir(); err != nil {
		return nil, err
	}
	defer func() {
		for _, p := range b.processes {
			if p.Path == "bin/etcd" { // which at times ignores that it is asked to end
				err = errors.Join(err, p.Kill())
			}
		}
		patient, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err = errors.Join(err, process.Stop(patient, b.processes...)); err == nil {
			err = os.RemoveAll(b.dir)
		} else {
			err = fmt.Errorf("%w\nthe logs are in %s", err, b.dir)
		}
	}()
	if err := b.startSystems(ctx); err != nil {
		return nil, err
	}
	if results, err = b.measureAll(ctx); err == nil && b.alone {
		b.memory, err = resident(ctx, b.processes)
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

// start starts a program that ends with the run.
func (b *bench) start(c process.Command) error {
	c.Env = append(c.Env, "GODEBUG="+b.godebug)
	p, err := process.Start(c)
	if err == nil {
		b.processes = append(b.processes, p)
	}
	return err
}

// A workload is one row of the tables.
type workload struct {
	name    string
	what    string // how many of a hundred requests write; or keys, or recurse, to list 1,000 keys
	bytes   int    // of a value
	clients int
}

var workloads = []workload{
	{"PUT 100 B, 64 clients", "100", 100, 64},
	{"GET 100 B, 64 clients", "0", 100, 64},
	{"95 % GET 100 B, 64 clients", "5", 100, 64},
	{"PUT 100 B, 1 client", "100", 100, 1},
	{"GET 100 B, 1 client", "0", 100, 1},
	{"PUT 100 B, 512 clients", "100", 100, 512},
	{"GET 100 B, 512 clients", "0", 100, 512},
	{"PUT 10 KiB, 64 clients", "100", 10 << 10, 64},
	{"GET 10 KiB, 64 clients", "0", 10 << 10, 64},
	{"list 1,000 keys, 1 client", "keys", 100, 1},
	{"list 1,000 keys and values, 1 client", "recurse", 100, 1},
}

// figures are of one measurement.
type figures struct {
	rate     float64 // requests a second
	p50, p99 time.Duration
	load     float64 // how much of the machine's CPU time the load generator took, in percent
}

// A result is the figures of one workload: for each system those of all rounds, or none.
type result struct {
	workload workload
	rounds   [][]figures
}

// measureAll goes through all workloads and systems. Another system comes first in each round.
func (b *bench) measureAll(ctx context.Context) ([]result, error) {
	rows, sizes := workloads, []int{100, 10 << 10}
	if b.alone {
		rows, sizes = rows[:2], sizes[:1]
	}
	var results []result
	for _, w := range rows {
		results = append(results, result{w, make([][]figures, len(b.systems))})
	}
	for _, size := range sizes {
		if err := b.fill(ctx, size); err != nil {
			return nil, err
		}
		for round := range b.rounds {
			for _, r := range results {
				for i := range b.systems {
					at := (i + round) % len(b.systems)
					s := b.systems[at]
					if r.workload.bytes != size || !s.does(r.workload) {
						continue
					}
					f, err := b.measure(ctx, s, r.workload)
					if err != nil {
						return nil, fmt.Errorf("%s of %s: %w", r.workload.name, s.name, err)
					}
					r.rounds[at] = append(r.rounds[at], f)
					fmt.Printf("round %d of %d  %-36s %-23s %8.0f/s  p99 %v\n", round+1, b.rounds,
						r.workload.name, s.name, f.rate, f.p99.Round(10*time.Microsecond))
				}
			}
		}
	}
	return results, nil
}

// measure loads one system. If the system doesn't stay whole it begins again, three times at most:
// a group may lose its leader on a machine that is short of CPU.
func (b *bench) measure(ctx context.Context, s system, w workload) (f figures, err error) {
	for range 3 {
		before, whole := b.await(ctx, s)
		if whole != nil {
			return f, whole
		}
		time.Sleep(time.Second) // for the work that the last measurement has left behind
		if f, err = b.wrk(ctx, s, before, w); err == nil {
			after, changed := s.url(ctx)
			if changed == nil && after == before {
				return f, nil
			}
			err = fmt.Errorf("it did not stay whole: %s, then %s (%w)", before, after, changed)
		}
		if ctx.Err() != nil {
			return f, ctx.Err()
		}
		fmt.Printf("again: %s of %s: %v\n", w.name, s.name, err)
	}
	return f, err
}
