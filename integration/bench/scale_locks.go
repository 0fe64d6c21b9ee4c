//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"ringkv/deploy/subprocess"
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
	return d, subprocess.Await(ctx, "Consul takes writes", func(ctx context.Context) (err error) {
		if d.addr, err = leader(ctx, servers); err != nil {
			return err
		}
		return subprocess.Ask(ctx, "PUT", "http://"+d.addr+"/v1/kv/ready", "", nil)
	}, d.agent...)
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
		err := subprocess.Await(ctx, "a session holds the lock", func(ctx context.Context) error {
			var session struct{ ID string }
			base := "http://" + d.addr + "/v1/"
			if err := subprocess.Ask(ctx, "PUT", base+"session/create", `{"NodeChecks":[]}`, &session); err != nil {
				return err
			}
			sessions[d] = session.ID
			return subprocess.Ask(ctx, "PUT", base+"kv/vault/core/lock?acquire="+session.ID, "", nil)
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

// randomSet returns an operation that writes one of 10,000 keys.
func randomSet(prefix string) string { return setOperation(fmt.Sprint(prefix, rand.IntN(10_000))) }

// setOperation returns an operation that writes a key. Random flags make it a change.
func setOperation(key string) string {
	return fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Flags":%d,"Value":%q}}`, key, rand.Uint32(), encodedValue)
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
