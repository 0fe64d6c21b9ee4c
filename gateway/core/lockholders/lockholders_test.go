package lockholders

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/sessions"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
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

// replace writes the key k.
func (f *fixture) replace() error {
	_, err := f.checked.Replace(f.t.Context(), newValue("k"), func(record.Record) bool { return false })
	return err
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
	"Replace": (*fixture).replace,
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
		if err := f.replace(); err != nil {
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
				return limits.ErrOverloaded
			}
			return nil
		})
		if err := f.replace(); !errors.Is(err, limits.ErrOverloaded) {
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

func TestAWriteFailsIfConsulCannotSay(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.err = errors.New("connection refused")
		for name, write := range writes {
			f.lock("k", "ended")
			err := write(f)
			if !errors.Is(err, ErrSessionUnknown) || string(f.Held("k").Value) != "old" || f.Held("a").Exists() {
				f.t.Errorf("%s = %v, and leaves %+v", name, err, f.Held("k"))
			}
		}
	})
}

func TestAWriteOutlastsAnElectionInConsul(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.lock("k", "live")
		f.latency = 7 * time.Second
		if err := f.replace(); err != nil {
			f.t.Error(err)
		}
		f.want("k", "live")
	})
}

func TestOnlyAReleaseGoesOnWithoutConsul(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.latency, f.err = 10*time.Second, context.DeadlineExceeded
		f.lock("k", "live")
		held := map[string]record.Record{"k": f.Held("k"), "other": f.Held("k")}
		for _, keys := range [][]string{{"k"}, {"k", "other"}} {
			began, isWritten := time.Now(), false
			err := NewChecker(f, f.Store, time.Now).Write(f.t.Context(), func(a *Attempt) error {
				a.Releases([]string{"k"})
				isWritten = !a.StopsAtAny(keys, held)
				return nil
			})
			onlyReleases := len(keys) == 1
			if isWritten != onlyReleases || (err == nil) != onlyReleases || (onlyReleases && time.Since(began) > releaseTimeout) {
				f.t.Errorf("a write of %q that releases k ends with %v after %v of fake time", keys, err, time.Since(began))
			}
		}
	})
}
