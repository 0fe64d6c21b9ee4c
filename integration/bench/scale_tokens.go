//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
)

// This file is the scenario tokens: the CPU time that a read-only token costs.

// appRules is the policy of the scenario's clients. All keys that they read are below app/.
const appRules = `key_prefix "app/" { policy = "read" } key_prefix "app/secret/" { policy = "deny" }`

var listQueries = []string{"recurse", "keys"}

// A firstRead is a kind of request that never repeats a key or a prefix.
type firstRead struct {
	name    string
	perTurn int // the number of requests in one turn
	request func(*client) error
}

// firstReads returns the requests for so many turns, and the keys that they need.
func (s *scale) firstReads(turns int) (reads []firstRead, layouts []layout) {
	for i, folder := range []struct{ keys, perTurn int }{
		{10, sized(s, 500, 20)}, {1000, sized(s, 40, 2)}, {sized(s, 100_000, 2000), 1},
	} {
		lists := len(listQueries) * turns * folder.perTurn
		// No turn lists a folder twice, and no prefix is listed twice at all.
		l := layout{fmt.Sprintf("app/%d-", i), padding, max(folder.perTurn, 1+lists/len(padding)), folder.keys}
		unlisted := l.unlisted()
		for _, query := range listQueries {
			reads = append(reads, firstRead{fmt.Sprintf("`?%s` of %s keys", query, number(l.each)), folder.perTurn,
				func(c *client) error { return c.list(unlisted(), query, l.each) }})
		}
		layouts = append(layouts, l)
	}
	largest, keysRead := layouts[len(layouts)-1], 0
	get := firstRead{"GET", sized(s, 1000, 100), func(c *client) error {
		keysRead++
		_, err := c.entries("/v1/kv/"+largest.nth(keysRead), 1)
		return err
	}}
	return append([]firstRead{get}, reads...), layouts
}

func (s *scale) tokens(ctx context.Context) error {
	rounds := sized(s, 10, 2)
	reads, layouts := s.firstReads(2 * rounds)
	var keys []string
	for _, l := range layouts {
		keys = slices.AppendSeq(keys, l.shuffled)
	}
	d, err := s.deploy(ctx, setup{keys: slices.Values(keys), sorted: true, tokens: true})
	if err != nil {
		return err
	}
	policy, err := d.createPolicy(ctx, appRules)
	if err != nil {
		return err
	}
	return s.compareFirstReads(ctx, d, policy, reads, rounds)
}

// compareFirstReads prints the CPU time of all servers for the requests of a token, and for those of a trusted client.
// The trusted client has a second gateway. Each turn has a new token, so that no cached decision helps. The turns are
// short, since the machine's speed varies by more than the two clients do.
func (s *scale) compareFirstReads(ctx context.Context, d *deployment, policy string, reads []firstRead, rounds int) error {
	trusting, err := d.addGateway(ctx, "-trust=loopback")
	if err != nil {
		return err
	}
	all := slices.Concat(d.agent, d.nodes, d.gateways)
	for _, read := range reads {
		idle := all.idleCores(ctx)
		turns, err := inTurns([]string{d.addr, trusting}, rounds, func(addr string) (f figures, err error) {
			to := endpoint{addr: addr}
			if addr != trusting {
				if to.token, err = d.createToken(ctx, policy); err != nil {
					return f, err
				}
			}
			c := to.client(ctx)
			defer c.close()
			f.cpu, err = all.cpuBeyond(idle, read.perTurn, func() error { return read.request(c) })
			return f, err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", read.name, err)
		}
		s.compare("CPU time of all servers for a first "+read.name, meanCPU(turns[0]), "trusted client", meanCPU(turns[1]))
	}
	return nil
}

// meanCPU shows the mean and not the median, so that the turns with a garbage collection count.
func meanCPU(turns []figures) quantity {
	var each []float64
	for _, f := range turns {
		each = append(each, cpuMicros(f))
	}
	return micros(mean(each))
}
