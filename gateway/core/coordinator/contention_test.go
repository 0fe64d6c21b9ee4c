package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

var errStale = errors.New("an account has changed since it was read")

// transferBetween moves 1 between two accounts. If conditional, it reads them beforehand, as a client of
// /v1/txn does, and returns errStale if they have changed by then.
func transferBetween(ctx context.Context, co *coordinator.Coordinator, keys []string, conditional bool) error {
	slices.Sort(keys)
	read := map[string]record.Record{}
	for i := 0; conditional && i < len(keys); i++ {
		rec, err := co.Get(ctx, keys[i], coordinator.ReadOptions{})
		if read[keys[i]] = rec; err != nil {
			return err
		}
	}
	v, err := co.Transact(ctx, coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20,
		Decide: func(held map[string]record.Record) (changes []record.Record, _ error) {
			for i, key := range keys {
				if conditional && held[key].Known() != read[key].Known() {
					return nil, nil
				}
				n, _ := strconv.Atoi(string(held[key].Value))
				changes = append(changes, valued(key, strconv.Itoa(n+2*i-1)))
			}
			return changes, nil
		}})
	if err == nil && v.IsZero() {
		return errStale
	}
	return err
}

// Clients of several gateways transfer between few accounts. They don't livelock: they get a good
// part of what one client alone gets done, and hardly any is refused.
func TestContendedTransactionsMakeProgress(t *testing.T) {
	tier.CI(t)
	const long = 2 * time.Second // of fake time
	run := func(t *testing.T, gateways, clients, accounts int, conditional bool) (committed, failed int64) {
		inCluster(t, func(t *testing.T, c *cluster) {
			c.slowDisks()
			var done, refused atomic.Int64
			var all sync.WaitGroup
			end := time.Now().Add(long)
			for gateway := range gateways {
				co := c.connected(2+2*gateway, 0) // a ballot has the Writer before its gateway's
				for client := range clients / gateways {
					random := rand.New(rand.NewPCG(uint64(gateway), uint64(client)))
					all.Go(func() {
						for time.Now().Before(end) {
							pair := random.Perm(accounts)
							err := transferBetween(t.Context(), co,
								[]string{fmt.Sprint(pair[0]), fmt.Sprint(pair[1])}, conditional)
							if err == nil {
								done.Add(1)
							} else if err != errStale {
								refused.Add(1)
							}
						}
					})
				}
			}
			all.Wait()
			sum := 0
			for account := range accounts {
				rec, err := c.connected(100, 0).Get(t.Context(), fmt.Sprint(account), coordinator.ReadOptions{})
				n, _ := strconv.Atoi(string(rec.Value))
				if sum += n; err != nil {
					t.Error(err)
				}
			}
			if sum != 0 {
				t.Errorf("the accounts have %d together, want 0", sum)
			}
			committed, failed = done.Load(), refused.Load()
		})
		return committed, failed
	}
	alone, _ := run(t, 1, 1, 2, true)
	for _, tt := range []struct {
		gateways, clients, accounts int
		conditional                 bool
	}{{3, 30, 10, true}, {12, 12, 2, true}, {6, 6, 2, false}} {
		committed, failed := run(t, tt.gateways, tt.clients, tt.accounts, tt.conditional)
		t.Logf("%+v: %d committed and %d failed; one client alone commits %d", tt, committed, failed, alone)
		if committed < alone/4 || failed > committed/10 {
			t.Errorf("%+v: too few have committed, or too many have failed", tt)
		}
	}
}

// Lists that wait for a transaction's intents have all places, and it has to read a tree to go on.
func TestAListUnderAnIntentDoesNotQueueBehindItsReaders(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(2, 0)
		mustPut(t, co, "a", "old")
		var readers sync.WaitGroup
		_, err := co.Transact(t.Context(), coordinator.Transaction{Keys: []string{"a", "b"}, MaxBytes: 1 << 20,
			Decide: func(held map[string]record.Record) ([]record.Record, error) {
				for range 100 {
					readers.Go(func() {
						if _, err := co.List(t.Context(), "", "", 10, coordinator.ReadOptions{}); err != nil {
							t.Error(err)
						}
					})
				}
				time.Sleep(50 * time.Millisecond) // fake time
				_, err := co.List(t.Context(), "", "", 10, coordinator.ReadOptions{UnderIntent: true,
					Skip: func(key string) bool { _, own := held[key]; return own }})
				return []record.Record{valued("a", "new")}, err
			}})
		if readers.Wait(); err != nil {
			t.Error(err)
		}
	})
}

func TestHugeOldValuesAreRefusedEarly(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(2, 0)
		var keys []string
		huge := strings.Repeat("v", record.LargeValue+1)
		for i := range 40 {
			keys = append(keys, fmt.Sprintf("k%03d", i))
			mustPut(t, co, keys[i], huge)
		}
		memory := &fullMemory{}
		_, err := co.Transact(t.Context(), coordinator.Transaction{Keys: keys, Memory: memory})
		if taken := memory.asked.Load(); err != errFull || taken > 16 {
			t.Errorf("the transaction ends with %v, after it has fetched %d values", err, taken)
		}
	})
}

var errFull = errors.New("there is no room")

type fullMemory struct{ asked atomic.Int64 }

func (m *fullMemory) Take(int) error { m.asked.Add(1); return errFull }
func (m *fullMemory) Give(int)       {}
