package consulkv

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// fakeSessions are the sessions as one gateway sees them. All are alive until they are in ended.
type fakeSessions struct {
	ended   *sync.Map
	lookups atomic.Int32
	// delay, unless it is nil, is called between Consul's read and the arrival of its answer.
	delay func(ctx context.Context) error
}

func (f *fakeSessions) Look(ctx context.Context, id string) (record.Lock, bool, error) {
	f.lookups.Add(1)
	_, ended := f.ended.Load(id)
	if f.delay != nil {
		if err := f.delay(ctx); err != nil {
			return record.Lock{}, false, err
		}
	}
	return record.Lock{Session: id}, !ended, nil
}

// A lockGateway is one of several gateways of a cluster.
type lockGateway struct {
	*clustertest.Store
	fakeSessions
	t      *testing.T
	router *httpapi.Router
}

func newLockGateways(t *testing.T) (a, b *lockGateway) {
	cluster, ended := clustertest.New(t), new(sync.Map)
	start := func() *lockGateway {
		g := &lockGateway{Store: cluster.NewStore(), ended: ended, t: t}
		g.router = newRouter(t, g.Store, Options{Sessions: &g.fakeSessions})
		return g
	}
	return start(), start()
}

// expect sends a request, whose response must have the status and contain the text.
func (g *lockGateway) expect(method, target, body string, status int, text string) {
	g.t.Helper()
	w := httptest.NewRecorder()
	g.router.ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(body)))
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		g.t.Errorf("%s %s: %d %s, want %d and %q", method, target, w.Code, w.Body, status, text)
	}
}

// takeOver ends the session a. The session b then acquires the lock, writes, and releases it.
func (g *lockGateway) takeOver() {
	g.t.Helper()
	g.ended.Store("a", true)
	g.expect("PUT", "/v1/kv/lock?acquire=b", "b", http.StatusOK, "true")
	g.expect("PUT", "/v1/kv/data", "b", http.StatusOK, "true")
	g.expect("PUT", "/v1/kv/lock?release=b", "b", http.StatusOK, "true")
}

func (g *lockGateway) expectTakenOver() {
	g.t.Helper()
	for _, key := range []string{"lock", "data"} {
		if rec := g.Held(key); string(rec.Value) != "b" || rec.Holder() != "" {
			g.t.Errorf("%s has the value %q and the holder %q, want what b has left", key, rec.Value, rec.Holder())
		}
	}
}

const lockOp = `{"KV":{"Verb":"lock","Key":"lock","Session":"a","Value":"YQ=="}}`

// acquisitions are the ways in which the session a can acquire the key "lock".
var acquisitions = []struct {
	name, target, body string
	invalid            int // the status for a session that has ended
}{
	{"acquire", "/v1/kv/lock?acquire=a", "a", http.StatusInternalServerError},
	{"lock", "/v1/txn", "[" + lockOp + "]", http.StatusConflict},
	{"lock and get", "/v1/txn", "[" + lockOp + `,{"KV":{"Verb":"get-or-empty","Key":"data"}}]`, http.StatusConflict},
	{"lock and set", "/v1/txn", "[" + lockOp + `,{"KV":{"Verb":"set","Key":"data"}}]`, http.StatusConflict},
}

func TestAnEndedSessionAcquiresNothing(t *testing.T) {
	for _, q := range acquisitions {
		for _, stall := range []string{"read", "prepare", "accept"} {
			for _, holds := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, stalled before the %s, holder %t", q.name, stall, holds), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						stalled, other := newLockGateways(t)
						if holds {
							other.expect("PUT", "/v1/kv/lock?acquire=a", "earlier", http.StatusOK, "true")
						}
						takeOver := sync.OnceFunc(other.takeOver)
						stalled.Before(func(op clustertest.Op, _ string) error {
							if stall == "read" || (stall == "prepare" && op != clustertest.Get) {
								takeOver()
							}
							return nil
						})
						if stall == "accept" {
							stalled.delay = func(context.Context) error { takeOver(); return nil }
						}
						stalled.expect("PUT", q.target, q.body, q.invalid, "invalid session")
						other.expectTakenOver()
					})
				})
			}
		}
	}
}

// Nobody else writes here, so the key doesn't show that the session has ended.
func TestASessionThatEndsDuringItsRequestIsInvalid(t *testing.T) {
	for name, held := range map[string]record.Record{
		"free":             {Key: "lock"},
		"held by itself":   {Key: "lock", Value: []byte("a"), Lock: &record.Lock{Session: "a", Index: 1}},
		"held by the next": {Key: "lock", Lock: &record.Lock{Session: "b", Index: 1}},
	} {
		for _, q := range acquisitions {
			t.Run(q.name+", "+name, func(t *testing.T) {
				g, _ := newLockGateways(t)
				g.Seed(held)
				before := g.Held("lock")
				g.Before(func(clustertest.Op, string) error { g.ended.Store("a", true); return nil })
				g.expect("PUT", q.target, q.body, q.invalid, "invalid session")
				if after := g.Held("lock"); after.Known() != before.Known() || g.Held("data").Exists() {
					t.Errorf("the request has changed a key: the lock was %+v, and is %+v", before, after)
				}
			})
		}
	}
}

func TestNoLockIsGrantedWhileConsulIsDown(t *testing.T) {
	for _, q := range acquisitions {
		t.Run(q.name, func(t *testing.T) {
			g, _ := newLockGateways(t)
			g.delay = func(context.Context) error { return errors.New("connection refused") }
			g.expect("PUT", q.target, q.body, http.StatusInternalServerError, "connection refused")
			if lock := g.Held("lock"); lock.Exists() || g.Held("data").Exists() {
				t.Errorf("the request has changed a key, and the lock is %+v", lock)
			}
		})
	}
}

// The delay ends while the request waits for Consul. It may be refused or granted, but must say which it was.
func TestAnAcquisitionAtTheEndOfALockDelayAnswersWhatItDid(t *testing.T) {
	for _, q := range acquisitions {
		t.Run(q.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g, _ := newLockGateways(t)
				end := time.Now().Add(intentLookupTimeout / 2)
				g.Seed(record.Record{Key: "lock", Lock: &record.Lock{Until: end.UnixMilli()}})
				g.delay = answerAt(func() time.Time { return end })
				w := httptest.NewRecorder()
				g.router.ServeHTTP(w, httptest.NewRequest("PUT", q.target, strings.NewReader(q.body)))
				granted := w.Code == http.StatusOK && strings.TrimSpace(w.Body.String()) != "false"
				if holder := g.Held("lock").Holder(); granted != (holder == "a") {
					t.Errorf("the response is %d %s, and the holder is %q", w.Code, w.Body, holder)
				}
			})
		})
	}
}

func TestAnAcquisitionAsksConsulOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newLockGateways(t)
		acquire := func(what, value string) {
			t.Helper()
			g.lookups.Store(0)
			if g.expect("PUT", "/v1/kv/lock?acquire=a", value, http.StatusOK, "true"); g.lookups.Load() != 1 {
				t.Errorf("%s: %d lookups, want 1", what, g.lookups.Load())
			}
		}
		acquire("a new key", "1")
		acquire("its holder, with the same value", "1")
		acquire("its holder, with another value", "2")
		g.expect("PUT", "/v1/kv/lock?release=a", "", http.StatusOK, "true")
		g.expect("PUT", "/v1/kv/lock?cas=1", "", http.StatusOK, "false")
		acquire("a key that counts as contended", "3")
	})
}

// answerAt returns a delay of fakeSessions that lasts until the time that when returns.
func answerAt(when func() time.Time) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-time.After(time.Until(when())):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestReadersDoNotStarveAnAcquisitionWhileConsulIsSlow(t *testing.T) {
	for _, latency := range []time.Duration{intentLookupTimeout / 2, intentLookupTimeout * 3 / 2} {
		synctest.Test(t, func(t *testing.T) {
			g, other := newLockGateways(t)
			g.delay = answerAt(func() time.Time { return time.Now().Add(latency) })
			var acquired atomic.Bool
			var reader sync.WaitGroup
			reader.Go(func() {
				for ; !acquired.Load(); time.Sleep(latency / 8) { // fake time
					other.Held("lock")
				}
			})
			g.expect("PUT", "/v1/kv/lock?acquire=a", "", http.StatusOK, "true")
			acquired.Store(true)
			reader.Wait()
		})
	}
}

func TestAcquisitionsThatWaitForConsulDoNotHoldUpTheirKey(t *testing.T) {
	const election = 5 * time.Second
	for _, q := range acquisitions {
		synctest.Test(t, func(t *testing.T) {
			g, _ := newLockGateways(t)
			g.Fill("lock")
			elected := time.Now().Add(election)
			g.delay = answerAt(func() time.Time { return elected })
			var clients sync.WaitGroup
			for range 2 * election / intentLookupTimeout {
				clients.Go(func() { g.expect("PUT", q.target, q.body, http.StatusOK, "") })
			}
			synctest.Wait()
			g.expect("GET", "/v1/kv/lock?raw", "", http.StatusOK, "lock")
			if g.expect("PUT", "/v1/kv/lock?cas=1", "", http.StatusOK, "false"); !time.Now().Before(elected) {
				t.Errorf("%s: other requests for the key have waited for Consul", q.name)
			}
			clients.Wait()
		})
	}
}

func TestAWaiterFindsItsLockTakenAgain(t *testing.T) {
	for _, ended := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			waiter, other := newLockGateways(t)
			other.takeOver()
			waiter.expect("GET", "/v1/kv/lock?index=1", "", http.StatusOK, `"LockIndex":1`)
			other.expect("PUT", "/v1/kv/lock?acquire=b", "b", http.StatusOK, "true")
			if ended {
				other.ended.Store("b", true)
			}
			waiter.expect("PUT", "/v1/kv/lock?acquire=c", "c", http.StatusOK, fmt.Sprint(ended))
		})
	}
}
