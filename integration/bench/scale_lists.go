//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

// lists compares the rate of lists of 1,000 keys with one client: of the same folder again and
// again, and of prefixes that weren't listed before.
func (s *scale) lists(ctx context.Context) error {
	l := folders(sized(s, 100, 4), 1000)
	own, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	consul, err := s.deployConsul(ctx, l)
	if err != nil {
		return err
	}
	all := []*deployment{own, consul}
	if s.against != "" {
		other, err := s.deploy(ctx, setup{build: s.against, keys: l.keys})
		if err != nil {
			return err
		}
		all = append(all, other)
	}
	consul.servers().Settle(ctx)
	unlisted := map[*deployment]func() string{}
	for _, d := range all {
		unlisted[d] = l.unlisted()
	}
	for _, row := range []struct {
		name, query string
		repeated    bool
	}{
		{"first time: names", "keys", false},
		{"first time: with values", "recurse", false},
		{"repeated: names", "keys", true},
		{"repeated: with values", "recurse", true},
	} {
		rounds, err := inTurns(all, sized(s, 5, 1), func(d *deployment) (figures, error) {
			f, t := traffic{to: d.endpoint, clients: 1, warmUp: 100 * time.Millisecond,
				request: func(c *client) error {
					if row.repeated {
						return c.list(l.folder(0), row.query, l.each)
					}
					return c.list(unlisted[d](), row.query, l.each)
				}}.run(ctx, sized(s, time.Second, 300*time.Millisecond))
			return f, t.err()
		})
		if err != nil {
			return fmt.Errorf("%s: %w", row.name, err)
		}
		s.compare("list of 1,000 keys, "+row.name, medianRate(rounds[0]), "Consul", medianRate(rounds[1]))
		if s.against != "" {
			s.compare("the same", medianRate(rounds[0]), "other build", medianRate(rounds[2]))
		}
	}
	return nil
}

// smallList compares the nodes' CPU time for a first-time list of five names with that for a GET.
func (s *scale) smallList(ctx context.Context) error {
	l := folders(sized(s, 4000, 200), 5)
	d, err := s.deploy(ctx, setup{keys: l.keys, sorted: true})
	if err != nil {
		return err
	}
	unlisted, idle := l.unlisted(), math.Inf(1)
	for range sized(s, 8, 1) { // the quietest time, since nodes that have just started work in bursts
		idle = min(idle, d.nodes.Cores(ctx, 500*time.Millisecond))
	}
	requests := []func(*client) error{
		func(c *client) error { return c.list(unlisted(), "keys", l.each) },
		func(c *client) error {
			_, err := c.entries("/v1/kv/"+l.nth(rand.IntN(l.total())), 1)
			return err
		},
	}
	for _, clients := range []int{1, 16} {
		rounds, err := inTurns(requests, sized(s, 5, 1), func(request func(*client) error) (figures, error) {
			before, began := d.nodes.CPU(), time.Now()
			f, t := traffic{to: d.endpoint, clients: clients, request: request}.run(ctx, 700*time.Millisecond)
			used := d.nodes.CPU() - before - time.Duration(idle*float64(time.Since(began)))
			f.cpu = used / time.Duration(max(1, t.answers()))
			return f, t.err()
		})
		if err != nil {
			return err
		}
		s.compare(fmt.Sprintf("first-time list of 5 names, %d at a time: the nodes' CPU", clients),
			medianCPU(rounds[0]), "GET", medianCPU(rounds[1]))
	}
	return nil
}

// inTurns measures each subject in each round. Another one comes first each time.
func inTurns[T any](all []T, rounds int, measure func(T) (figures, error)) ([][]figures, error) {
	results := make([][]figures, len(all))
	for round := range rounds {
		for i := range all {
			at := (i + round) % len(all)
			f, err := measure(all[at])
			if err != nil {
				return nil, err
			}
			results[at] = append(results[at], f)
		}
	}
	return results, nil
}

// cpuOf is meter.CPUOf for the servers.
func (d *deployment) cpuOf(ctx context.Context, times int, request func() error) (quantity, error) {
	cpu, err := d.servers().CPUOf(ctx, times, request)
	return duration(cpu), err
}

// atTenTimes compares a measurement in a store of -large keys with that in a tenth of it. All keys
// are in 20 folders.
func (s *scale) atTenTimes(
	ctx context.Context, what string, measure func(*deployment, layout) (quantity, error),
) error {
	var results [2]quantity
	keys := sized(s, s.large, 10_000)
	for i, total := range []int{keys / 10, keys} {
		l := layout{root: "store" + padding, folders: 20, each: total / 20}
		d, err := s.deploy(ctx, setup{keys: l.keys, sorted: true})
		if err != nil {
			return err
		}
		results[i], err = measure(d, l)
		if err = errors.Join(err, d.stop()); err != nil {
			return err
		}
	}
	s.compare(fmt.Sprintf("%s, %s keys: CPU", what, number(keys)), results[1],
		number(keys/10)+" keys", results[0])
	return nil
}

// separator lists the 20 folders of a store, each time by a prefix that is new to the gateway.
func (s *scale) separator(ctx context.Context) error {
	return s.atTenTimes(ctx, "`?keys&separator=/`", func(d *deployment, l layout) (quantity, error) {
		c, prefix := d.client(ctx), l.root
		defer c.close()
		return d.cpuOf(ctx, len(padding), func() error {
			prefix = prefix[:len(prefix)-1]
			return c.list(prefix, "keys&separator=/", l.folders)
		})
	})
}

// whole lists all keys of a store of -huge keys. The gateway's memory is bounded if it is about the
// same as for a tenth of them.
func (s *scale) whole(ctx context.Context) error {
	l := folders(10, sized(s, s.huge, 10_000)/10)
	d, err := s.deploy(ctx, setup{keys: l.keys, sorted: true})
	if err != nil {
		return err
	}
	node := d.nodes.Memory() / 3
	s.note(fmt.Sprintf("memory of a node with %s keys of %d bytes; for each key", number(l.total()),
		len(l.key(0, 0))), size(node).text+"; "+size(node/float64(l.total())).text)
	c := d.client(ctx)
	defer c.close()
	for _, query := range []string{"keys", "recurse"} {
		var peaks, times [2]quantity
		for i, prefix := range []string{l.folder(0), l.root} {
			if err := d.gateways.ResetPeak(); err != nil {
				return err
			}
			began := time.Now()
			if err := c.list(prefix, query, []int{l.each, l.total()}[i]); err != nil {
				return fmt.Errorf("?%s of %q: %w", query, prefix, err)
			}
			times[i], peaks[i] = duration(time.Since(began)), size(d.gateways.Peak())
		}
		s.compare(fmt.Sprintf("`?%s` of %s keys, complete: time", query, number(l.total())),
			times[1], "a tenth", times[0])
		s.compare("peak memory of the gateway", peaks[1], "a tenth", peaks[0])
	}
	s.note("peak memory of a node", size(d.nodes.Peak()/3).text)
	return nil
}
