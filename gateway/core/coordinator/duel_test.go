package coordinator_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// Each machine of a fleet has its own gateway, 10 to 15 ms from the nodes, and all write one key. Some
// writes are refused, but none ends as unknown, and the fleet gets a good part of what one client gets done.
func TestAFleetOfGatewaysOnOneKey(t *testing.T) {
	tier.CI(t)
	const fleet = 100
	for name, write := range map[string]use{
		"a counter":                 increment,
		"a condition that is true":  overwrite,
		"a check of another key":    fencedWrite,
		"a lock and then a release": lockAndRelease,
	} {
		t.Run(name, func(t *testing.T) {
			alone, together := runFleet(t, 1, write), runFleet(t, fleet, write)
			t.Logf("%d gateways commit %d writes, and one alone %d", fleet, together, alone)
			if together < alone/8 {
				t.Error("too few writes have committed")
			}
		})
	}
}

// Gateways that are 10 to 15 ms from the nodes run transactions on the same two keys. 128 of them commit at
// least half as many as few do. Some transactions are refused, but none ends as unknown.
func TestAFleetOfGatewaysOnTwoKeys(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for _, conditional := range []bool{false, true} {
		transfer := func(ctx context.Context, co *coordinator.Coordinator, _ int) (int, error) {
			err := transferBetween(ctx, co, []string{"a", "b"}, conditional)
			if err == errStale {
				return 0, nil
			}
			return 1, err
		}
		few, many := runFleet(t, 4, transfer), runFleet(t, 128, transfer)
		t.Logf("conditional=%v: 128 gateways commit %d transactions, and 4 commit %d", conditional, many, few)
		if many < few/2 {
			t.Error("too few transactions have committed")
		}
	}
}

// runFleet has distant gateways write in a loop, and returns how many writes commit. It fails the test at
// any error other than a refusal for overload.
func runFleet(t *testing.T, gateways int, write use) int64 {
	const long = 4 * time.Second // of fake time
	var committed atomic.Int64
	inCluster(t, func(t *testing.T, c *cluster) {
		c.slowDisks()
		var clients sync.WaitGroup
		end := time.Now().Add(long)
		for gateway := range gateways {
			co := c.distant(2+2*gateway, 5*time.Millisecond, 0)
			clients.Go(func() {
				for time.Now().Before(end) {
					stored, err := write(t.Context(), co, gateway)
					if err == nil {
						committed.Add(int64(stored))
					} else if e, ok := errors.AsType[*coordinator.Error](err); !ok ||
						!e.NoEffect || e.Err != limits.ErrOverloaded {
						t.Errorf("gateway %d: %v", gateway, err)
					}
				}
			})
		}
		clients.Wait()
	})
	return committed.Load()
}

// One gateway sends fenced writes back to back, so that reads rarely find the key without an intent.
// The fenced writes of another gateway get their turn about as often as its plain conditional ones would.
func TestABusyGatewayStarvesNoFencedWrite(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	run := func(write use) (committed int) {
		inCluster(t, func(t *testing.T, c *cluster) {
			c.slowDisks()
			busy, other := c.connected(2, 0), c.connected(4, 0)
			end := time.Now().Add(time.Minute) // fake time
			var clients sync.WaitGroup
			defer clients.Wait()
			for range 8 {
				clients.Go(func() {
					for time.Now().Before(end) {
						_, _ = write(t.Context(), busy, 0)
					}
				})
			}
			for ; time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				if _, err := write(t.Context(), other, 1); err == nil {
					committed++
				}
			}
		})
		return committed
	}
	fenced, plain := run(fencedWrite), run(overwrite)
	t.Logf("%d fenced writes and %d plain conditional ones commit", fenced, plain)
	if fenced < plain*2/3 {
		t.Error("too few fenced writes have committed")
	}
}

func fencedWrite(ctx context.Context, co *coordinator.Coordinator, _ int) (int, error) {
	_, _, err := co.ChangeWithIntent(ctx, "k", coordinator.Intent{Checks: true},
		func(record.Record) (*record.Record, error) {
			_, err := co.Get(ctx, "lock", coordinator.ReadOptions{UnderIntent: true})
			return &record.Record{Value: []byte("v")}, err
		})
	return 1, err
}

// lockAndRelease acquires the lock of the key if it is free, and releases it if the client holds it.
func lockAndRelease(ctx context.Context, co *coordinator.Coordinator, client int) (stored int, err error) {
	session := strconv.Itoa(client)
	_, _, err = co.ChangeWithIntent(ctx, "k", coordinator.Intent{Locking: true},
		func(held record.Record) (*record.Record, error) {
			switch stored = 1; held.Holder() {
			case "":
				return &record.Record{Lock: &record.Lock{Session: session, Index: 1}}, nil
			case session:
				return &record.Record{Lock: &record.Lock{Index: 1}}, nil
			}
			stored = 0
			return nil, nil
		})
	return stored, err
}

// The gateway stalls between its prepare and its accept. The accept still gets time for its replies.
func TestALateAcceptIsNotLeftInDoubt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(0, 0)
		_, _, err := co.Change(t.Context(), "k", func(record.Record) *record.Record {
			time.Sleep(3 * time.Second) // fake time
			return &record.Record{Value: []byte("late")}
		})
		if err != nil {
			t.Error(err)
		}
		wantValue(t, co, "k", "late")
	})
}
