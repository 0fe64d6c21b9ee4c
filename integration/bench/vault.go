//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
)

// This file measures the CPU time of Vault's operations, with an ACL token. One Consul is both the reference,
// and the one that ringkv uses. All programs count in each column, less what they take while idle.
// No Vault server runs: load.Vault sends its storage requests. Each second of -each stands for 1,000 secrets and leases.
//
//	load.Vault ──► gateway ──► three nodes
//	    │             │
//	    ├───────► client agent
//	    │             │
//	    └───────► three servers

const vaultClients = 16

// A vaultStore is one column of the table.
type vaultStore struct{ name, addr, path string }

// A vaultRow is one of Vault's operations.
type vaultRow struct {
	name string
	run  func(ctx context.Context, v *load.Vault, round int) error
	// times is how often one call of run carries out the operation.
	times int
}

// vaultRows returns the operations on so many secrets and leases. Each round has secrets of its own.
func vaultRows(n int) []vaultRow {
	onSecrets := func(do func(*load.Vault, context.Context, int) error) func(context.Context, *load.Vault, int) error {
		return func(ctx context.Context, v *load.Vault, round int) error {
			return byVaultClients(ctx, n, func(ctx context.Context, i int) error { return do(v, ctx, round*n+i) })
		}
	}
	return []vaultRow{
		{"new secret", onSecrets((*load.Vault).NewSecret), n},
		{"first read of a secret", onSecrets((*load.Vault).FirstRead), n},
		{"unseal with " + number(n) + " leases", func(ctx context.Context, v *load.Vault, _ int) error {
			leases, err := v.Unseal(ctx)
			return cmp.Or(err, expect(leases, n))
		}, 1},
	}
}

func byVaultClients(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(vaultClients)
	for i := range n {
		group.Go(func() error { return do(ctx, i) })
	}
	return group.Wait()
}

// measureVault prints the table of Vault's workload.
func (b *bench) measureVault(ctx context.Context) (err error) {
	d := &deployment{build: defaultPrograms}
	if d.dir, err = tempDir(); err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, d.stop()); err == nil {
			err = os.RemoveAll(d.dir)
		} else {
			err = fmt.Errorf("measure Vault's workload: %w\nthe logs are in %s", err, d.dir)
		}
	}()
	n := max(vaultClients, int(b.each.Milliseconds()))
	stores, err := d.startVaultStores(ctx, n)
	if err != nil {
		return err
	}
	all := slices.Concat(d.agent, d.nodes, d.gateways)
	rows, results := vaultRows(n), map[[2]string][]time.Duration{}
	for round := range b.rounds {
		for _, row := range rows {
			for i := range stores {
				s := stores[(i+round)%len(stores)]
				if err := d.asVault(ctx, s, func(v *load.Vault) error {
					used, err := all.CPUOf(ctx, 1, func() error { return row.run(ctx, v, round) })
					at := [2]string{row.name, s.name}
					results[at] = append(results[at], used/time.Duration(row.times))
					return err
				}); err != nil {
					return fmt.Errorf("%s of %s: %w", row.name, s.name, err)
				}
			}
		}
		fmt.Printf("round %d of %d  Vault's workload\n", round+1, b.rounds)
	}
	fmt.Printf("%s\n%s\nMedians of %d rounds of %s secrets. In brackets is the first column divided by this one.\n\n",
		vaultTable(rows, stores, results), machine(), b.rounds, number(n))
	return nil
}

// startVaultStores starts all programs, and gives each store so many leases.
func (d *deployment) startVaultStores(ctx context.Context, leases int) ([]vaultStore, error) {
	servers, err := d.startSecuredConsuls(ctx)
	if err != nil {
		return nil, err
	}
	agent, err := startClientAgent(servers[0], &d.agent)
	if err != nil {
		return nil, err
	}
	d.consul.addr = agent.Addr()
	if err := d.awaitConsul(ctx); err != nil {
		return nil, err
	}
	var leads string
	if err := subprocess.Await(ctx, "Consul has a leader", func(ctx context.Context) (err error) {
		leads, err = leader(ctx, servers)
		return err
	}, d.agent...); err != nil {
		return nil, err
	}
	if err := d.startRingkv(ctx); err != nil {
		return nil, err
	}
	stores := []vaultStore{{"ringkv", d.addr, "vault/"}, {"Consul KV", leads, "vault/"},
		{agentColumn, agent.Addr(), "vault2/"}}
	for _, s := range stores {
		logIn := func(v *load.Vault) error { return byVaultClients(ctx, leases, v.Login) }
		if err := d.asVault(ctx, s, logIn); err != nil {
			return nil, fmt.Errorf("write the leases of %s: %w", s.name, err)
		}
	}
	return stores, nil
}

// asVault calls do with an active Vault. Its token is new, so that the gateway has cached nothing about its keys:
// a real Vault has a cache of its own, and seldom asks for a key twice.
func (d *deployment) asVault(ctx context.Context, s vaultStore, do func(*load.Vault) error) error {
	token, err := d.grant(ctx, load.VaultRules(s.path))
	if err != nil {
		return err
	}
	var v *load.Vault
	if err := subprocess.Await(ctx, "Vault has its lock", func(ctx context.Context) (err error) {
		v, err = load.OpenVault(ctx, s.addr, token, s.path)
		return err
	}, d.agent...); err != nil {
		return err
	}
	return errors.Join(do(v), v.Close(ctx))
}

// vaultTable has the median of all rounds. In brackets is the first column divided by this one.
func vaultTable(rows []vaultRow, stores []vaultStore, results map[[2]string][]time.Duration) string {
	head, rule := "\n| CPU time with a token, ms |", "\n| --- |"
	for _, s := range stores {
		head, rule = head+" "+s.name+" |", rule+" ---: |"
	}
	text := head + rule + "\n"
	for _, row := range rows {
		ms := func(s vaultStore) float64 {
			return 1000 * median(results[[2]string{row.name, s.name}], time.Duration.Seconds)
		}
		text += fmt.Sprintf("| %s | %s |", row.name, short(ms(stores[0])))
		for _, s := range stores[1:] {
			text += fmt.Sprintf(" %s (%.2f) |", short(ms(s)), ms(stores[0])/ms(s))
		}
		text += "\n"
	}
	return text
}
