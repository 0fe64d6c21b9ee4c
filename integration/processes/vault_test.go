//go:build integration && linux

package processes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Vault retries no request, and seals itself if one fails while it reads its leases.
func TestVaultOutlastsStalls(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := newGuarded(t, "none", Options{})
	token := c.Consul.Grant(load.VaultRules("vault/")).SecretID
	const stall = 4 * time.Second
	vault := startVault(t, c.Address(t, "g1"), token)
	t.Run("Consul stands still", func(t *testing.T) {
		c.Consul.Pause()
		var opening sync.WaitGroup
		opening.Go(func() { // a new lock needs Consul, whatever the gateway has cached
			v, err := load.OpenVault(t.Context(), c.Address(t, "g1"), token, "vault/other/")
			if err == nil {
				err = v.Close(t.Context())
			}
			if err != nil {
				t.Error(err)
			}
		})
		poll.Pause(t.Context(), stall)
		c.Consul.Resume()
		opening.Wait()
		vault.wantNoFailure(t)
	})
	t.Run("one node is down and another stands still", func(t *testing.T) {
		c.Kill(t, "n3")
		c.WaitRing(t, "n1", "n2")
		vault.wantNoFailure(t)
		c.Freeze(t, "n2")
		var reading sync.WaitGroup
		reading.Go(func() {
			r := c.client.Do(t.Context(), "GET", c.Address(t, "n1"), "/v1/kv/vault/core/lock", nil,
				"X-Consul-Token: "+token)
			if r.Status != 200 {
				t.Errorf("a read through a node = %v, want 200", r)
			}
		})
		poll.Pause(t.Context(), stall)
		c.Thaw(t, "n2")
		reading.Wait()
		vault.wantNoFailure(t)
	})
}

// A busyVault has clients for each of Vault's operations, so that a stall meets all kinds of requests.
type busyVault struct {
	rounds []atomic.Int64 // how often each client has been through its operations

	mu       sync.Mutex // guards failures
	failures []error
}

func startVault(t *testing.T, addr, token string) *busyVault {
	t.Helper()
	ctx := context.WithoutCancel(t.Context()) // no request is cut off at the end
	v, err := load.OpenVault(ctx, addr, token, "vault/")
	if err == nil {
		err = v.Login(ctx, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	secret := func(n int) error { return errors.Join(v.NewSecret(ctx, n), v.FirstRead(ctx, n)) }
	login := func(n int) error { return errors.Join(v.Login(ctx, n), v.Revoke(ctx, n)) }
	clients := []func(n int) error{secret, secret, secret, secret, login, login, login, login,
		func(int) error { return v.Renew(ctx, 0) },
		func(int) error { return v.ListSecrets(ctx) },
		func(int) error { _, err := v.Unseal(ctx); return err },
	}
	b := &busyVault{rounds: make([]atomic.Int64, len(clients))}
	var numbers atomic.Int64
	var running sync.WaitGroup
	for i, client := range clients {
		running.Go(func() {
			for t.Context().Err() == nil {
				if err := client(int(numbers.Add(1))); err != nil {
					b.mu.Lock()
					b.failures = append(b.failures, err)
					b.mu.Unlock()
				}
				b.rounds[i].Add(1)
			}
		})
	}
	t.Cleanup(func() {
		running.Wait()
		if err := v.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	b.wantNoFailure(t)
	return b
}

// wantNoFailure waits until each client has ended the operation that it is in, and another one.
func (b *busyVault) wantNoFailure(t *testing.T) {
	t.Helper()
	want := make([]int64, len(b.rounds))
	for i := range want {
		want[i] = b.rounds[i].Load() + 2
	}
	load.Eventually(t, patience, "Vault's clients go on", func() error {
		for i := range want {
			if b.rounds[i].Load() < want[i] {
				return errors.New("one is waiting for an answer")
			}
		}
		return nil
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.failures) > 0 {
		t.Errorf("%d of Vault's operations have failed; the first: %v", len(b.failures), b.failures[0])
	}
	b.failures = nil
}
