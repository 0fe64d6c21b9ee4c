package consulkv

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// A spiedStore counts the calls of a recursive delete, and lets a test stand in for its transactions.
type spiedStore struct {
	*clustertest.Store
	// transact replaces the Store's Transact, unless it is nil.
	transact  func(context.Context, coordinator.Transaction) (record.Version, error)
	fullDisks int

	transactions, singleDeletes, gets, lists, listsWithValues atomic.Int32
}

func newSpiedStore(t *testing.T, keys ...string) *spiedStore {
	s := &spiedStore{Store: clustertest.NewStore(t)}
	s.Fill(keys...)
	return s
}

func (s *spiedStore) FullDisks() int { return s.fullDisks }

func (s *spiedStore) Transact(ctx context.Context, t coordinator.Transaction) (record.Version, error) {
	s.transactions.Add(1)
	if s.transact != nil {
		return s.transact(ctx, t)
	}
	return s.Store.Transact(ctx, t)
}

func (s *spiedStore) Replace(ctx context.Context, rec record.Record, keep func(record.Record) bool) (record.Version, error) {
	s.singleDeletes.Add(1)
	return s.Store.Replace(ctx, rec, keep)
}

func (s *spiedStore) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	s.gets.Add(1)
	return s.Store.Get(ctx, key, opt)
}

func (s *spiedStore) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	s.lists.Add(1)
	if opt.Values {
		s.listsWithValues.Add(1)
	}
	return s.Store.List(ctx, prefix, after, limit, opt)
}

// router returns the routes over s.
func (s *spiedStore) router(t *testing.T, o Options) *httpapi.Router {
	return newRouterOn(t, s.Store, s, o)
}

// expectDeleted deletes the folder f/. That must succeed, and leave only these keys in the store.
func (s *spiedStore) expectDeleted(t *testing.T, h http.Handler, left ...string) {
	t.Helper()
	if w := do(h, "DELETE", "f/?recurse", ""); w.Code != 200 || w.Body.String() != "true" {
		t.Errorf("DELETE f/?recurse = %d %s, want 200 true", w.Code, w.Body)
	}
	if got := s.Keys(); !slices.Equal(got, left) {
		t.Errorf("%d keys are left: %.100q, want %q", len(got), strings.Join(got, " "), left)
	}
}

func (s *spiedStore) expectCalls(t *testing.T, transactions, singleDeletes int) {
	t.Helper()
	if got, single := int(s.transactions.Load()), int(s.singleDeletes.Load()); got != transactions || single != singleDeletes {
		t.Errorf("%d transactions and %d single deletes, want %d and %d", got, single, transactions, singleDeletes)
	}
}

func TestWhichFoldersAreDeletedAtomically(t *testing.T) {
	tier.CI(t)
	const nameBytes = len("f/0000")
	for name, tt := range map[string]struct {
		keys, valueBytes int
		omitsValues      bool
		isAtomic         bool
	}{
		"one key":                  {keys: 1},
		"the most keys":            {keys: record.MaxTransactionKeys, valueBytes: 100, isAtomic: true},
		"the most bytes":           {keys: 4, valueBytes: maxAtomicBytes/4 - nameBytes, isAtomic: true},
		"too many bytes":           {keys: 4, valueBytes: maxAtomicBytes/4 - nameBytes + 1},
		"no sizes, the most bytes": {keys: 4, valueBytes: maxAtomicBytes/4 - nameBytes, omitsValues: true, isAtomic: true},
		"no sizes, too many bytes": {keys: 4, valueBytes: maxAtomicBytes/4 - nameBytes + 1, omitsValues: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSpiedStore(t, "f", "g")
				var records []record.Record
				for _, key := range numbered("f/%04d", tt.keys) {
					records = append(records, record.Record{Key: key, Value: make([]byte, tt.valueBytes)})
				}
				s.Seed(records...)
				if tt.omitsValues {
					s.OmitValues()
				}
				s.expectDeleted(t, s.router(t, Options{}), "f", "g")
				if tt.isAtomic {
					s.expectCalls(t, 1, 0)
				} else {
					s.expectCalls(t, 0, tt.keys)
				}
			})
		})
	}
}

func TestALargeFolderIsNotRead(t *testing.T) {
	const keys = record.MaxTransactionKeys + 1
	s := newSpiedStore(t, numbered("f/%04d", keys)...)
	s.expectDeleted(t, s.router(t, Options{}))
	s.expectCalls(t, 0, keys)
	if lists, reads := s.lists.Load(), s.gets.Load()+s.listsWithValues.Load(); lists != 4 || reads != 0 {
		t.Errorf("%d lists and %d reads of values, want two pages before and after the announcement, and 0", lists, reads)
	}
}

// A closedMigration serves all keys from ringkv, and lets no transaction commit.
type closedMigration struct{ allInRingkv }

func (closedMigration) Fence(_ context.Context, t coordinator.Transaction) coordinator.Transaction {
	t.Decide = func(map[string]record.Record) ([]record.Record, error) { return nil, errors.New("the keys are moving") }
	return t
}

func TestASmallFolderIsDeletedKeyByKeyIfItsTransactionCannotRun(t *testing.T) {
	fails := func(err error) func(*testing.T, *spiedStore) http.Handler {
		return func(t *testing.T, s *spiedStore) http.Handler {
			s.transact = func(context.Context, coordinator.Transaction) (record.Version, error) { return record.Version{}, err }
			return s.router(t, Options{})
		}
	}
	for name, tt := range map[string]struct {
		transactions int
		setUp        func(*testing.T, *spiedStore) http.Handler
	}{
		"a full disk": {0, func(t *testing.T, s *spiedStore) http.Handler {
			s.fullDisks = 1
			return s.router(t, Options{})
		}},
		"a move": {1, func(t *testing.T, s *spiedStore) http.Handler {
			return s.router(t, Options{Migration: closedMigration{}})
		}},
		"no quorum":         {1, fails(&coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true})},
		"an undecided loss": {1, fails(&coordinator.Error{Err: coordinator.ErrOutcomeUnknown})},
		"a small -max-value": {1, func(t *testing.T, s *spiedStore) http.Handler {
			return newRouterWith(t, s.Store, Options{}, config{store: s, Limits: httpapi.Limits{MaxValue: 10}})
		}},
		"no memory": {1, func(t *testing.T, s *spiedStore) http.Handler {
			r := s.router(t, Options{})
			others := r.Values().OpenFor(t.Context())
			t.Cleanup(others.Close)
			if err := others.Grow(int(r.Values().MaxInflight)); err != nil {
				t.Fatal(err)
			}
			return r
		}},
		"a value has grown": {1, func(t *testing.T, s *spiedStore) http.Handler {
			s.transact = func(ctx context.Context, txn coordinator.Transaction) (record.Version, error) {
				s.Seed(record.Record{Key: "f/a", Value: make([]byte, maxAtomicBytes)})
				return s.Store.Transact(ctx, txn)
			}
			return s.router(t, Options{})
		}},
		"busy writers": {1, func(t *testing.T, s *spiedStore) http.Handler {
			s.transact = func(ctx context.Context, _ coordinator.Transaction) (record.Version, error) {
				select {
				case <-ctx.Done():
				case <-time.After(time.Minute):
				}
				return record.Version{}, &coordinator.Error{Err: limits.ErrOverloaded, NoEffect: true}
			}
			return s.router(t, Options{})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSpiedStore(t, "f/a", "f/b", "f/c")
				h, began := tt.setUp(t, s), time.Now()
				s.expectDeleted(t, h)
				s.expectCalls(t, tt.transactions, 3)
				if took := time.Since(began); took > 4*time.Second {
					t.Errorf("the deletion took %v, and clients wait for 10 s", took)
				}
			})
		})
	}
}

func TestOnlyTheDeletionKeyByKeyWaitsOutAStall(t *testing.T) {
	s := newSpiedStore(t, "f/a", "f/b")
	s.transact = func(ctx context.Context, txn coordinator.Transaction) (record.Version, error) {
		if d := coordinator.StallTimeout(ctx); d != 0 {
			t.Errorf("the transaction would wait for %v", d)
		}
		return s.Store.Transact(ctx, txn)
	}
	r := s.router(t, Options{})
	r.StallTimeout = httpapi.ConsulPatience
	s.expectDeleted(t, r)
	s.expectCalls(t, 1, 0)
}

func TestAFolderIsNotDeletedTwiceAfterAnUnknownOutcome(t *testing.T) {
	for _, commits := range []bool{true, false} {
		s := newSpiedStore(t, "f/a", "f/b", "f/c")
		s.transact = func(ctx context.Context, txn coordinator.Transaction) (record.Version, error) {
			if decide := txn.Decide; !commits {
				txn.Decide = func(held map[string]record.Record) ([]record.Record, error) {
					_, err := decide(held)
					return nil, err
				}
			}
			if _, err := s.Store.Transact(ctx, txn); err != nil {
				t.Error(err)
			}
			s.Fill("f/b")
			return record.Version{}, &coordinator.Error{Err: coordinator.ErrOutcomeUnknown}
		}
		s.expectDeleted(t, s.router(t, Options{}), "f/b")
	}
}

func TestAFolderThatGetsNewKeysIsDeletedAtomically(t *testing.T) {
	for added, left := range map[int][]string{1: nil, 100: {fmt.Sprint("f/new", atomicTries)}} {
		s := newSpiedStore(t, "f/a", "f/b")
		s.transact = func(ctx context.Context, txn coordinator.Transaction) (record.Version, error) {
			if try := int(s.transactions.Load()); try <= added {
				s.Fill(fmt.Sprint("f/new", try))
			}
			return s.Store.Transact(ctx, txn)
		}
		s.expectDeleted(t, s.router(t, Options{}), left...)
		s.expectCalls(t, min(added+1, atomicTries), 0)
	}
}

func TestAnAtomicDeletionEndsLocksAndKeepsLockDelays(t *testing.T) {
	s, until := newSpiedStore(t), time.Now().Add(time.Minute)
	s.Seed(record.Record{Key: "f/held", Lock: &record.Lock{Session: "s"}},
		record.Record{Key: "f/delayed", Lock: &record.Lock{Until: until.UnixMilli()}})
	s.expectDeleted(t, s.router(t, Options{}))
	s.expectCalls(t, 1, 0)
	if held, delayed := s.Held("f/held"), s.Held("f/delayed"); held.Holder() != "" || !delayed.Delayed(time.Now()) {
		t.Errorf("the locks are %+v and %+v, want none and a lock delay", held.Lock, delayed.Lock)
	}
}

func TestAnAtomicDeletionWorksWithoutOneNode(t *testing.T) {
	s := newSpiedStore(t, "f/a", "f/b")
	view := s.Cluster.View()
	s.Cluster.SetView(view.Document(), view.Members()[:2])
	s.expectDeleted(t, s.router(t, Options{}))
	s.expectCalls(t, 1, 0)
}

// The key appears after the first list has been authorized.
func TestADeletionDoesNothingOnceItFindsAKeyThatTheTokenMayNotWrite(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("app/a", "app/b")
	r, consul := withRights(t, f)
	consul.KeyByKey = true // otherwise the rule alone stops the deletion
	var once sync.Once
	f.Before(func(op clustertest.Op, _ string) error {
		if op == clustertest.Transact {
			once.Do(func() { f.Fill("app/secret") })
		}
		return nil
	})
	w := do(r, "DELETE", "app/?recurse&token=app", "")
	if left := f.Keys(); w.Code != 403 || len(left) != 3 {
		t.Errorf("DELETE = %d %s, and %q are left, want 403 and all keys", w.Code, w.Body, left)
	}
}

func TestAtomicDeletionsShareTheBoundOfSingleOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSpiedStore(t, "f/a", "f/b")
		r := s.router(t, Options{})
		server := newServer(r, authz.NewReader(s), authz.NewWatcher(nil, nil), Options{})
		server.enableWrites(authz.NewConsulStore(s))
		s.transact = func(ctx context.Context, txn coordinator.Transaction) (record.Version, error) {
			if server.deleting.TryAcquire(maxDeletes) {
				t.Error("the transaction holds no permits")
			}
			return s.Store.Transact(ctx, txn)
		}
		if err := server.kv(httptest.NewRecorder(), httptest.NewRequest("DELETE", "/v1/kv/f/?recurse", nil)); err != nil {
			t.Error(err)
		}
		s.expectCalls(t, 1, 0)
	})
}
