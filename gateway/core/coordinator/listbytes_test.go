package coordinator_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/allocs"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
)

// A wired coordinator reaches the nodes by the real protocol, over pipes that count its bytes.
type wired struct {
	*coordinator.Coordinator
	bytes atomic.Int64
}

// pipes is the net.Listener of a node.
type pipes chan net.Conn

func (p pipes) Close() error   { close(p); return nil }
func (p pipes) Addr() net.Addr { return &net.UnixAddr{} }

func (p pipes) Accept() (net.Conn, error) {
	if conn, open := <-p; open {
		return conn, nil
	}
	return nil, net.ErrClosed
}

type countedConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes.Add(int64(n))
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	c.bytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func (c *cluster) wired() *wired {
	c.t.Helper()
	w, listeners := new(wired), map[string]pipes{}
	for id, n := range c.nodes {
		listener, server := make(pipes), wire.NewServer(wire.ServerOptions{Node: id, Replicas: 3}, n.real)
		listeners[id+":1"] = listener
		web := &http.Server{Handler: server}
		var serving sync.WaitGroup
		serving.Go(func() { _ = web.Serve(listener) }) // it ends with ErrServerClosed
		c.t.Cleanup(func() { server.Close(); web.Close(); serving.Wait() })
	}
	pool := wire.NewPool(wire.PoolOptions{Replicas: 3, Dial: func(_ context.Context, addr string) (net.Conn, error) {
		near, far := net.Pipe()
		listeners[addr] <- far
		return countedConn{near, &w.bytes}, nil
	}})
	c.t.Cleanup(func() { pool.Close() })
	clock := record.NewClock(time.Now, 1, time.Second)
	w.Coordinator = c.newCoordinator(c.view.Load, pool, clock, coordinator.Options{})
	for range c.nodes { // lists begin with each node in turn, so all handshakes are over then
		listAll(c.t, w.Coordinator, "nothing", 1)
	}
	return w
}

// cost returns the bytes that a function moves, in both directions.
func (w *wired) cost(f func()) int64 {
	before := w.bytes.Load()
	f()
	synctest.Wait()
	return w.bytes.Load() - before
}

// plant stores records on all of their replicas.
func (c *cluster) plant(records ...record.Record) {
	c.t.Helper()
	for id := range c.nodes {
		c.plantOn(id, records...)
	}
}

// plantOn stores those records on a node of which it is a replica.
func (c *cluster) plantOn(id string, records ...record.Record) {
	c.t.Helper()
	n, view := c.nodes[id], c.view.Load()
	own := slices.DeleteFunc(slices.Clone(records), func(rec record.Record) bool {
		return !view.ReplicaSet(hashring.SlotOf(rec.Key)).Has(placement.Identity(id, n.diskName()))
	})
	if err := n.store.Apply(store.Batch{Records: own}); err != nil {
		c.t.Fatal(err)
	}
}

// queue returns the keys queue/from to queue/to, without the last, as they were written or deleted at a version.
func queue(from, to int, v record.Version, deleted bool) (records []record.Record) {
	for i := from; i < to; i++ {
		rec := record.Record{Key: fmt.Sprintf("queue/%07d", i), Version: v, Deleted: deleted}
		if !deleted {
			rec.Value = []byte("job")
		}
		records = append(records, rec)
	}
	return records
}

// firstPage returns the number of keys in the first page of a list.
func firstPage(t *testing.T, co *coordinator.Coordinator, prefix string, limit int, opt coordinator.ReadOptions) int {
	t.Helper()
	page, err := co.List(t.Context(), prefix, "", limit, opt)
	if err != nil {
		t.Fatal(err)
	}
	return len(page.Keys)
}

func scanAll(
	t *testing.T, co *coordinator.Coordinator, prefix string, opt coordinator.ReadOptions,
) *coordinator.Cursor {
	t.Helper()
	cursor, err := co.Scan(t.Context(), prefix, coordinator.FollowOptions{ReadOptions: opt},
		func([]coordinator.Entry, string) (bool, error) { return false, nil })
	if err != nil {
		t.Fatal(err)
	}
	return cursor
}

// The tombstones are too young for sums.
func TestAShortPageCostsAboutAsMuchAsALongOne(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		c.plant(queue(0, 20_000, versionIn(0, 1), true)...)
		c.plant(queue(20_000, 20_005, versionIn(0, 1), false)...)
		co := c.coordinator(1, 0, coordinator.Options{})
		long := firstPage(t, co, "queue/", 1000, coordinator.ReadOptions{})
		forLong := c.count(wire.OpList)
		short := firstPage(t, co, "queue/", 1, coordinator.ReadOptions{})
		if forShort := c.count(wire.OpList) - forLong; long != 5 || short != 1 || forShort > 3*forLong {
			t.Errorf("%d keys took %d requests and %d took %d, want 1 key for at most 3 times those of 5",
				short, forShort, long, forLong)
		}
	})
}

func TestListsOfTheRootDoNotPayForDecisions(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.plant(queue(0, 5, versionIn(0, 1), false)...)
		w := c.wired()
		cursor := scanAll(t, w.Coordinator, "", coordinator.ReadOptions{})
		lists := map[string]func(){
			"names":      func() { listWith(t, w.Coordinator, 1000, coordinator.ReadOptions{}) },
			"subfolders": func() { scanAll(t, w.Coordinator, "", coordinator.ReadOptions{Separator: "/"}) },
			"changes": func() {
				if _, _, err := w.Changes(t.Context(), "", cursor, coordinator.FollowOptions{}); err != nil {
					t.Fatal(err)
				}
			},
		}
		without := map[string]int64{}
		for name, list := range lists {
			without[name] = w.cost(list)
		}
		co := c.coordinator(2, 0, coordinator.Options{})
		for i := range uint64(600) {
			key := record.DecisionKey(versionIn(0, i+1))
			mustPut(t, co, key, "[]")
			if _, _, err := co.Delete(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}
		for name, list := range lists {
			with := w.cost(list)
			if t.Logf("%s: %d and %d bytes", name, without[name], with); with > 3*without[name] {
				t.Errorf("%s: %d bytes beside 600 decisions, want at most 3 times %d", name, with, without[name])
			}
		}
	})
}

// What a node allocates for a list follows from the keys that it finds, and not from the limit.
func TestASmallListAllocatesLittleOnANode(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.plant(queue(0, 1000, versionIn(0, 1), false)...)
		answer := make(chan wire.Response, 1)
		for headOnly, most := range map[bool]int{true: 8 << 10, false: 12 << 10} {
			req := &wire.Request{Op: wire.OpList, Key: "queue/000000", After: "queue/0000004", Limit: 1016,
				Generation: c.doc.Generation, HeadOnly: headOnly, Even: true, Odd: true}
			bytes := allocs.Bytes(func() {
				c.nodes["a"].real.Handle(req, func(resp wire.Response) { answer <- resp })
				if got := len((<-answer).Report.Records); got != 5 {
					t.Fatalf("%d records, want 5", got)
				}
			})
			if t.Logf("without values: %t, %d bytes", headOnly, bytes); bytes > most {
				t.Errorf("a list of 5 keys allocates %d bytes, want at most %d", bytes, most)
			}
		}
	})
}
