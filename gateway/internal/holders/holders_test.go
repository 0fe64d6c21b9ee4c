package holders

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/clustertest"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
	"ringkv/gateway/sessions"
)

// A fixture is a store with a Consul in which only the session "live" is alive.
type fixture struct {
	*clustertest.Store
	t       *testing.T
	checked kv.Store
	lookups atomic.Int32
	latency time.Duration
	err     error  // what lookups fail with
	during  func() // is called in each lookup; may be nil
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Store: clustertest.NewStore(t), t: t}
		f.checked = NewChecker(f, f.Store, time.Now).Wrap(f.Store)
		test(f)
	})
}

func (f *fixture) Look(ctx context.Context, id string) (record.Lock, bool, error) {
	f.lookups.Add(1)
	if f.during != nil {
		f.during()
	}
	select {
	case <-time.After(f.latency):
		return record.Lock{}, id == "live" && f.err == nil, f.err
	case <-ctx.Done():
		return record.Lock{}, false, ctx.Err()
	}
}

func (f *fixture) lock(key, session string) {
	f.Seed(record.Record{Key: key, Value: []byte("old"),
		Lock: &record.Lock{Session: session, Delete: true, Delay: time.Minute}})
}

func (f *fixture) want(key, holder string) {
	f.t.Helper()
	if rec := f.Held(key); string(rec.Value) != "new" || rec.Holder() != holder {
		f.t.Errorf("%s has the value %q and the holder %q, want the new value and %q", key, rec.Value, rec.Holder(), holder)
	}
}

func newValue(key string) record.Record { return record.Record{Key: key, Value: []byte("new")} }

// replace writes the key k, and returns how long that took.
func (f *fixture) replace(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	_, err := f.checked.Replace(ctx, newValue("k"), func(record.Record) bool { return false })
	return time.Since(began), err
}

func (f *fixture) transact(keys ...string) error {
	_, err := f.checked.Transact(f.t.Context(), coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20, NoDecision: true,
		Decide: func(map[string]record.Record) (next []record.Record, _ error) {
			for _, key := range keys {
				next = append(next, newValue(key))
			}
			return next, nil
		}})
	return err
}

// writes are the ways to store a new value in the key k.
var writes = map[string]func(f *fixture) error{
	"Replace": func(f *fixture) error {
		_, err := f.replace(f.t.Context())
		return err
	},
	"PutIf": func(f *fixture) error {
		_, err := f.checked.PutIf(f.t.Context(), newValue("k"), func(record.Record) bool { return true })
		return err
	},
	"Transact of one key":      func(f *fixture) error { return f.transact("k") },
	"Transact of several keys": func(f *fixture) error { return f.transact("a", "k") },
}

func TestAWriteDropsOnlyAHolderThatIsKnownToHaveEnded(t *testing.T) {
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				for _, c := range []struct {
					session, want string
					err           error
				}{{"live", "live", nil}, {"hidden", "hidden", sessions.ErrHidden}, {"ended", "", nil}} {
					f.lock("k", c.session)
					f.lookups.Store(0)
					f.err = c.err
					if err := write(f); err != nil || f.lookups.Load() != 1 {
						f.t.Errorf("%s: %d lookups and the error %v, want 1 and none", c.session, f.lookups.Load(), err)
					}
					f.want("k", c.want)
				}
				if !f.Held("k").Delayed(time.Now()) {
					f.t.Error("the ended session has left no lock delay")
				}
			})
		})
	}
}

func TestOtherKeysTakeOneOperationAndNoLookup(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var operations atomic.Int32
		f.Before(func(clustertest.Op, string) error { operations.Add(1); return nil })
		for _, lock := range []*record.Lock{nil, {Session: "ended"}} {
			for name, write := range writes {
				f.Seed(record.Record{Key: "k", Lock: lock})
				operations.Store(0)
				if err := write(f); err != nil || operations.Load() != 1 || f.lookups.Load() != 0 {
					f.t.Errorf("%s, lock %v: %d operations, %d lookups, error %v", name, lock, operations.Load(), f.lookups.Load(), err)
				}
			}
		}
	})
}

func TestAConditionSeesTheKeyOfAnEndedSessionAsAbsent(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.lock("k", "ended")
		_, err := f.checked.PutIf(f.t.Context(), newValue("k"), record.Record.Exists)
		if !errors.Is(err, coordinator.ErrPreconditionFailed) || f.Held("k").Exists() {
			f.t.Errorf("PutIf = %v, and leaves %+v", err, f.Held("k"))
		}
	})
}

func TestTheNextHolderKeepsItsLock(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.lock("k", "ended")
		f.during = func() { f.lock("k", "live") }
		if _, err := f.replace(f.t.Context()); err != nil {
			f.t.Error(err)
		}
		f.want("k", "live")
	})
}

func TestAWriteFailsIfItCannotFreeItsKey(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.lock("k", "ended")
		f.Before(func(op clustertest.Op, _ string) error {
			if op == clustertest.Change {
				return coordinator.ErrOverloaded
			}
			return nil
		})
		if _, err := f.replace(f.t.Context()); !errors.Is(err, coordinator.ErrOverloaded) {
			f.t.Errorf("Replace = %v, though the nodes will delete its value", err)
		}
	})
}

// Otherwise a write that has lost a ballot, and then found the key free, would take effect twice.
func TestOnlyTheLastRecordStopsAnAttempt(t *testing.T) {
	locked := map[string]record.Record{"k": {Lock: &record.Lock{Session: "s", Delete: true}}}
	var a Attempt
	if !a.StopsAt("k", locked["k"]) || a.StopsAt("k", record.Record{}) {
		t.Error("StopsAt doesn't follow the last record")
	}
	if !a.StopsAtAny([]string{"k"}, locked) || a.StopsAtAny([]string{"k"}, nil) {
		t.Error("StopsAtAny doesn't follow the last records")
	}
}

func TestATransactionLooksUpEachSessionOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var keys []string
		holders := []string{"live", "ended"}
		for i := range 6 {
			keys = append(keys, fmt.Sprint("k", i))
			f.lock(keys[i], holders[i%2])
		}
		if err := f.transact(keys...); err != nil || f.lookups.Load() != 2 {
			f.t.Errorf("%d lookups and the error %v, want 2 and none", f.lookups.Load(), err)
		}
		for i, key := range keys {
			f.want(key, []string{"live", ""}[i%2])
		}
	})
}

func TestAnOutageOfConsulDelaysFewWritesForLong(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var slowWrites atomic.Int32
		write := func() {
			took, err := f.replace(f.t.Context())
			if err != nil || took > time.Second {
				f.t.Errorf("a write takes %v, with the error %v", took, err)
			}
			if took >= lookupTimeout {
				slowWrites.Add(1)
			}
		}
		f.lock("k", "ended")
		f.latency = time.Hour
		for range 3 {
			write()
		}
		time.Sleep(probeInterval)
		var writers sync.WaitGroup
		for range 3 {
			writers.Go(write)
		}
		writers.Wait()
		f.want("k", "ended")
		if slowWrites.Load() != 2 {
			f.t.Errorf("%d writes were slow, want the first and one probe", slowWrites.Load())
		}

		f.latency = 4 * outageTimeout // Consul is back, and far away
		time.Sleep(probeInterval)
		for range 2 {
			f.lock("k", "ended")
			write()
			f.want("k", "")
		}
	})
}

func TestAClientThatHangsUpIsNoOutage(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.lock("k", "ended")
		f.latency = 4 * outageTimeout
		ctx, cancel := context.WithCancel(f.t.Context())
		f.during = cancel
		_, _ = f.replace(ctx)
		if _, err := f.replace(f.t.Context()); err != nil {
			f.t.Error(err)
		}
		f.want("k", "")
	})
}
