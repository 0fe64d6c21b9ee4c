//go:build linux

package main

import (
	"context"
	"fmt"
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
