//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file is the scenario first-lists: the CPU time of lists that no folder cache can serve.

// maxConsulKeys is the largest folder that Consul gets. Filling it takes about a minute for each million.
const maxConsulKeys = 1_000_000

// A listRow is one kind of first list.
type listRow struct {
	layout
	query     string
	perTurn   int  // the most lists in one turn
	hasWriter bool // a client overwrites one of the listed keys meanwhile
}

func (r listRow) String() string {
	name := number(r.each) + " names"
	if r.query == "recurse" {
		name = number(r.each) + " keys with values"
	}
	if r.hasWriter {
		name += ", beside a writer"
	}
	return name
}

// listRows returns the rows that -rows selects.
func (s *scale) listRows() ([]listRow, error) {
	small := layout{"s", padding, 20, 1000}
	large := layout{"l", padding, 1, sized(s, 100_000, 2000)}
	huge := layout{"h", padding, 1, sized(s, cmp.Or(s.keys, maxConsulKeys), 5000)}
	rows := slices.DeleteFunc([]listRow{
		{layout: small, query: "recurse", perTurn: sized(s, 120, 2)},
		{layout: large, query: "recurse", perTurn: 3},
		{layout: large, query: "keys", perTurn: 3},
		{layout: huge, query: "keys", perTurn: 1},
		{layout: huge, query: "keys", perTurn: 1, hasWriter: true},
	}, func(r listRow) bool { return !strings.Contains(r.String(), s.rowText) })
	if len(rows) == 0 {
		return nil, fmt.Errorf("-rows: no row has %q in its name, such as \"1,000 keys with values\" or \"names\"", s.rowText)
	}
	if s.rounds < 1 || s.rounds > 10 {
		return nil, errors.New("-rounds must be from 1 to 10, or prefixes would be listed twice")
	}
	return rows, nil
}

// A listServer is one of the systems that take turns.
type listServer struct {
	*deployment
	name     string
	unlisted map[layout]func() string // has the layouts that the system stores
}

func (s *scale) firstListCosts(ctx context.Context) error {
	rows, err := s.listRows()
	if err != nil {
		return err
	}
	var layouts []layout
	for _, r := range rows {
		layouts = append(layouts, r.layout)
	}
	servers, err := s.deployListServers(ctx, slices.Compact(layouts))
	if err != nil {
		return err
	}
	for _, r := range rows {
		if err := s.compareListRow(ctx, servers, r); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
	}
	return nil
}

// deployListServers starts the builds, and then Consul unless -systems leaves it out. All have ACLs.
func (s *scale) deployListServers(ctx context.Context, layouts []layout) ([]listServer, error) {
	newServer := func(d *deployment, name string, layouts []layout) listServer {
		server := listServer{d, name, map[layout]func() string{}}
		for _, l := range layouts {
			server.unlisted[l] = l.unlisted()
		}
		return server
	}
	filling, fillCtx := errgroup.WithContext(ctx)
	defer func() { _ = filling.Wait() }() // only an earlier error leaves it running
	var builds, references []listServer
	inConsul := slices.DeleteFunc(slices.Clone(layouts), func(l layout) bool { return l.each > maxConsulKeys })
	if strings.Contains(s.systems, "consul") && len(inConsul) > 0 {
		d, err := s.deployEmptyConsul(ctx, setup{tokens: true})
		if err != nil {
			return nil, err
		}
		for _, l := range inConsul {
			filling.Go(func() error { return fillConsul(fillCtx, d.endpoint, l) })
		}
		references = append(references, newServer(d, "Consul", inConsul))
	}
	keys := func(yield func(string) bool) {
		for _, l := range layouts {
			for key := range l.shuffled {
				if !yield(key) {
					return
				}
			}
		}
	}
	for _, build := range s.builds() {
		d, err := s.deploy(ctx, setup{build: build, keys: keys, sorted: true, tokens: true})
		if err != nil {
			return nil, err
		}
		builds = append(builds, newServer(d, "other build", layouts))
	}
	return append(builds, references...), filling.Wait()
}

// compareListRow prints the CPU time and the duration of a list at the first server, over those at each other one.
func (s *scale) compareListRow(ctx context.Context, servers []listServer, r listRow) error {
	servers = slices.DeleteFunc(slices.Clone(servers), func(server listServer) bool { return server.unlisted[r.layout] == nil })
	turns, err := inTurns(servers, sized(s, s.rounds, 1), func(server listServer) (figures, error) {
		return s.measureListTurn(ctx, server, r)
	})
	if err != nil {
		return err
	}
	compare := func(what string, figure func([]figures) quantity) {
		if len(servers) == 1 {
			s.note(what, figure(turns[0]).text)
		}
		for i := 1; i < len(servers); i++ {
			s.compare(what, figure(turns[0]), servers[i].name, figure(turns[i]))
		}
	}
	millis := func(ms float64) quantity { return duration(time.Duration(ms * float64(time.Millisecond))) }
	compare(r.String()+": CPU time of all servers", func(turns []figures) quantity {
		var each []float64
		for _, f := range turns {
			each = append(each, cpuMicros(f)/1000)
		}
		return withSpread(mean(each), each, millis) // the mean, so that the turns with a garbage collection count
	})
	compare("its duration", func(turns []figures) quantity { return medianOf(turns, p50, millis) })
	if r.hasWriter {
		compare("the slowest write", func(turns []figures) quantity { return medianOf(turns, p99, millis) })
	}
	return nil
}

// measureListTurn returns the CPU time of a list and its median duration. p99 is the duration of the slowest write.
func (s *scale) measureListTurn(ctx context.Context, server listServer, r listRow) (f figures, err error) {
	all := slices.Concat(server.agent, server.nodes, server.gateways)
	all.Settle(ctx)
	var writes, lists tally
	if r.hasWriter {
		var flags uint64 // Consul would skip a write that changes nothing
		stop := traffic{to: server.endpoint, clients: 1, think: 10 * time.Millisecond, request: func(c *client) error {
			flags++
			return c.put(r.key(0, r.each/2), flags)
		}}.start(ctx, &writes)
		defer stop()
	}
	background := all.Cores(ctx, 300*time.Millisecond) // the idle work, and that of the writer
	c := server.reader().client(ctx)
	defer c.close()
	profile := fmt.Sprintf("%s-%d", r.query, r.each)
	err = s.withProfiles(ctx, profile, []*deployment{server.deployment}, func() (err error) {
		f.cpu, err = all.cpuBeyond(background, r.perTurn, func() error {
			prefix, began := server.unlisted[r.layout](), time.Now()
			err := c.list(prefix, r.query, r.each)
			lists.answered(time.Since(began))
			return err
		})
		return err
	})
	f.p50, f.p99 = lists.percentile(50), writes.percentile(100)
	if r.hasWriter {
		return f, cmp.Or(err, writes.err())
	}
	return f, err
}
