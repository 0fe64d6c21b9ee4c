package coordinator_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

var historySeeds = flag.Uint64("history-seeds", 60, "`number` of seeds of TestHistoryIsWhatWritersWereTold")

// racers are the kinds of request that compete for the key k. Each reports whether it has written the value.
var racers = []func(ctx context.Context, co *coordinator.Coordinator, value string) (bool, error){
	func(ctx context.Context, co *coordinator.Coordinator, value string) (bool, error) {
		_, err := co.Replace(ctx, valued("k", value), never)
		return true, err
	},
	func(ctx context.Context, co *coordinator.Coordinator, value string) (bool, error) {
		rec := valued("k", value)
		rec.Expires = time.Now().Add(time.Hour).Unix()
		_, err := co.Replace(ctx, rec, never)
		return true, err
	},
	func(ctx context.Context, co *coordinator.Coordinator, value string) (bool, error) {
		held, err := co.Get(ctx, "k", coordinator.ReadOptions{})
		if err != nil {
			return false, nil
		}
		return true, replaceValue(ctx, co, string(held.Value), value)
	},
	func(ctx context.Context, co *coordinator.Coordinator, value string) (bool, error) {
		held, err := co.Get(ctx, "k", coordinator.ReadOptions{})
		if err != nil {
			return false, nil
		}
		err = writeIf(ctx, co, held.Known(), valued("k", value))[0]
		if errors.Is(err, coordinator.ErrNotBatched) || err == errKept {
			return false, nil
		}
		return true, err
	},
	func(ctx context.Context, co *coordinator.Coordinator, _ string) (bool, error) {
		_, err := co.Transact(ctx, coordinator.Transaction{Keys: []string{"k", "other"},
			Decide: func(map[string]record.Record) ([]record.Record, error) { return nil, nil }})
		return false, err
	},
}

// race lets five clients compete for a key, with clocks that differ and messages that are late. It returns how each
// majority's log differs from what the clients were told.
func race(t *testing.T, seed uint64, dropsAmendments bool) (faults []string) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, seed, 3, "a", "b", "c")
		from := awaitHistory()
		network := interceptor{c, func(m message) {
			if dropsAmendments && (m.Op == wire.OpVoid || m.Op == wire.OpAmend) {
				m.answer(wire.OK)
				return
			}
			if c.random() < 0.3 {
				c.deliverAfter(time.Duration(c.random()*float64(20*time.Millisecond)), m)
			} else {
				c.deliver(m)
			}
		}}
		var mu sync.Mutex
		var clients sync.WaitGroup
		want := map[string]int{} // how often each value with a known outcome is in the log
		for client := range uint64(5) {
			skew := time.Duration(c.random() * float64(seed%3) * float64(10*time.Millisecond))
			// The writers are apart, since the ID of a transaction takes the one after its ballot's.
			clock := record.NewClock(func() time.Time { return time.Now().Add(skew) }, (client+1)<<8, 5*time.Second)
			co := c.newCoordinator(c.view.Load, network, clock, coordinator.Options{})
			clients.Go(func() {
				for i := range 8 {
					value := fmt.Sprint(client, "-", i)
					wrote, err := racers[int(c.random()*float64(len(racers)))](t.Context(), co, value)
					mu.Lock()
					if e, ok := errors.AsType[*coordinator.Error](err); !wrote || (ok && e.NoEffect) {
						want[value] = 0
					} else if err == nil {
						want[value] = 1
					}
					mu.Unlock()
				}
			})
		}
		clients.Wait()
		time.Sleep(time.Second) // fake time: a transaction leaves its voids to the background
		for _, down := range c.ids {
			log := c.logWithout(down, from)
			for value, n := range want {
				if got := len(slices.DeleteFunc(slices.Clone(log), func(v string) bool { return v != value })); got != n {
					faults = append(faults, fmt.Sprintf("without %s, the log has %s %d times, want %d", down, value, got, n))
				}
			}
		}
	})
	return faults
}

func TestHistoryIsWhatWritersWereTold(t *testing.T) {
	tier.CI(t)
	for seed := range *historySeeds {
		if faults := race(t, seed, false); len(faults) > 0 {
			t.Errorf("seed %d: %q", seed, faults)
		}
	}
}

// This shows that TestHistoryIsWhatWritersWereTold can fail.
func TestHistoryOfRacesIsWrongWithoutAmendments(t *testing.T) {
	tier.CI(t)
	faults := 0
	for seed := range uint64(10) {
		faults += len(race(t, seed, true))
	}
	if faults == 0 {
		t.Error("no race has left a wrong log")
	}
}
