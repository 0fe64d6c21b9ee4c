//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"ringkv/deploy/process"
	"ringkv/hashring/base/poll"
)

// deployConsulServers starts three Consul servers as a reference. Their leader is asked.
func (s *scale) deployConsulServers(ctx context.Context) (*deployment, error) {
	d, err := s.newDeployment(setup{})
	if err != nil {
		return nil, err
	}
	servers, err := startConsulServers(d.dir, &d.agent)
	if err != nil {
		return nil, err
	}
	return d, process.Await(ctx, "Consul takes writes", func(ctx context.Context) (err error) {
		if d.addr, err = leader(ctx, servers); err != nil {
			return err
		}
		return process.Ask(ctx, "PUT", "http://"+d.addr+"/v1/kv/ready", "", nil)
	}, d.agent...)
}

// counter has clients of three gateways raise one key with ?cas. No request may fail.
func (s *scale) counter(ctx context.Context) error {
	own, err := s.deploy(ctx, setup{})
	if err != nil {
		return err
	}
	gateways, err := own.growGateways(ctx, 3)
	if err != nil {
		return err
	}
	one, err := s.deployConsul(ctx, layout{})
	if err != nil {
		return err
	}
	three, err := s.deployConsulServers(ctx)
	if err != nil {
		return err
	}
	for _, clients := range []int{2, 8, 32} {
		rounds, err := inTurns([]*deployment{own, one, three}, sized(s, 5, 1),
			func(d *deployment) (figures, error) {
				to := []endpoint{d.endpoint}
				if d == own {
					to = gateways
				}
				// Each round has a key of its own: requests of the last one may still be under way.
				return increments(ctx, to, fmt.Sprint("counter/", rand.Uint64()), clients, time.Second)
			})
		if err != nil {
			return fmt.Errorf("%d clients: %w", clients, err)
		}
		what, wins := fmt.Sprintf("%d clients: increments", clients), medianRate(rounds[0])
		s.compare(what, wins, "one Consul server", medianRate(rounds[1]))
		s.compare(what, wins, "three Consul servers", medianRate(rounds[2]))
	}
	s.note("failed requests and unknown outcomes", "0") // any would have ended the scenario
	return nil
}

// counterApart gives each client of the counter a gateway of its own, far from the nodes. No gateway's
// queue then keeps their ballots apart. No request may fail.
func (s *scale) counterApart(ctx context.Context) error {
	d, err := s.deploy(ctx, setup{roundTrip: 20 * time.Millisecond})
	if err != nil {
		return err
	}
	gateways, err := d.growGateways(ctx, sized(s, 64, 5))
	if err != nil {
		return err
	}
	var rates []quantity
	for _, clients := range []int{3, len(gateways)} {
		f, err := increments(ctx, gateways[:clients], fmt.Sprint("counter/", clients), clients,
			sized(s, 10*time.Second, time.Second))
		if err != nil {
			return fmt.Errorf("%d gateways: %w", clients, err)
		}
		rates = append(rates, perSecond(rate(f)))
	}
	s.compare(fmt.Sprintf("%d gateways: increments", len(gateways)), rates[1], "3 gateways", rates[0])
	s.note("failed requests and unknown outcomes", "0") // any would have ended the scenario
	return nil
}

// fenced sends writes as Vault's leader does: each checks that its session still holds a lock.
func (s *scale) fenced(ctx context.Context) error {
	own, err := s.deploy(ctx, setup{})
	if err != nil {
		return err
	}
	three, err := s.deployConsulServers(ctx)
	if err != nil {
		return err
	}
	all, sessions := []*deployment{own, three}, map[*deployment]string{}
	for _, d := range all {
		err := process.Await(ctx, "a session holds the lock", func(ctx context.Context) error {
			var session struct{ ID string }
			base := "http://" + d.addr + "/v1/"
			if err := process.Ask(ctx, "PUT", base+"session/create", `{"NodeChecks":[]}`, &session); err != nil {
				return err
			}
			sessions[d] = session.ID
			return process.Ask(ctx, "PUT", base+"kv/vault/core/lock?acquire="+session.ID, "", nil)
		}, d.servers()...)
		if err != nil {
			return err
		}
	}
	return s.compareTransactions(ctx, all, func(d *deployment) string {
		return fmt.Sprintf(`[{"KV":{"Verb":"check-session","Key":"vault/core/lock","Session":%q}},%s]`,
			sessions[d], randomSet("vault/logical/"))
	})
}

// transactions measures transactions that write two keys.
func (s *scale) transactions(ctx context.Context) error {
	own, err := s.deploy(ctx, setup{})
	if err != nil {
		return err
	}
	three, err := s.deployConsulServers(ctx)
	if err != nil {
		return err
	}
	return s.compareTransactions(ctx, []*deployment{own, three},
		func(*deployment) string { return "[" + randomSet("from/") + "," + randomSet("to/") + "]" })
}

// randomSet returns an operation that writes one of 10,000 keys. The flags make it a change.
func randomSet(prefix string) string {
	return fmt.Sprintf(`{"KV":{"Verb":"set","Key":"%s%d","Flags":%d,"Value":%q}}`,
		prefix, rand.IntN(10_000), rand.Uint32(), encodedValue)
}

// compareTransactions prints the rate of 128 clients at ringkv and at three Consul servers.
func (s *scale) compareTransactions(ctx context.Context, all []*deployment,
	body func(*deployment) string) error {
	rounds, err := inTurns(all, sized(s, 7, 1), func(d *deployment) (figures, error) {
		f, t := traffic{to: d.endpoint, clients: 128, warmUp: 300 * time.Millisecond,
			request: func(c *client) error {
				_, err := c.do("PUT", "/v1/txn", body(d))
				return err
			}}.run(ctx, 1500*time.Millisecond)
		poll.Pause(ctx, 300*time.Millisecond) // for the work that the load has left behind
		return f, t.err()
	})
	if err == nil {
		s.compare("writes of 128 clients", medianRate(rounds[0]), "three Consul servers",
			medianRate(rounds[1]))
	}
	return err
}
