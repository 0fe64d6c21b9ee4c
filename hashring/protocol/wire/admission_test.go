package wire

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

func TestANodeThatIsFullOfGateways(t *testing.T) {
	const most = 3
	synctest.Test(t, func(t *testing.T) {
		w, set := newNetwork(), limits.New(nil)
		w.startNode(t, "n1", "a:1", ServerOptions{MaxGateways: most, Limits: set}, newMemory())
		read := func(p *Pool) error { return ask(t, p, "n1", "a:1", readOf("key"), time.Second).Err }
		var admitted []*Pool
		for range most {
			p := w.startPool(t, PoolOptions{})
			if err := read(p); err != nil {
				t.Fatal(err)
			}
			admitted = append(admitted, p)
		}
		if got := set.Recent(); len(got) != 0 {
			t.Errorf("nobody was refused, and it reports %v", got)
		}
		late, addrs := w.startPool(t, PoolOptions{}), map[string]string{"n1": "a:1", "down": "b:1"}
		if got := late.Outages(t.Context(), addrs); !errors.Is(got["n1"].Err, ErrNodeFull) ||
			errors.Is(got["down"].Err, ErrNodeFull) {
			t.Errorf("before its first request, it is refused by %v", got)
		}
		if err := read(late); !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrNodeFull) ||
			!strings.Contains(err.Error(), "has 3 connections already, its limit for gateways") {
			t.Errorf("one gateway too many: %v, want a refusal", err)
		}
		if got := set.Recent(); len(got) != 1 || got[0].Name != "gateways" || got[0].Value != most {
			t.Errorf("it reports %v", got)
		}
		if err := read(w.startPool(t, PoolOptions{IsNode: true})); err != nil {
			t.Errorf("a node: %v", err)
		}
		for _, p := range admitted {
			replies := make(chan Reply, 1)
			p.send(link{"n1", true}, "a:1", readOf("key"), time.Now().Add(time.Second), replies)
			if err := (<-replies).Err; err != nil {
				t.Errorf("the connection for large values: %v", err)
			}
		}
		admitted[0].forget(link{node: "n1"})
		time.Sleep(10 * time.Second)
		if err := read(late); err != nil {
			t.Errorf("once a gateway has gone: %v", err)
		}
		if got := late.Outages(t.Context(), addrs); got["n1"].Err != nil {
			t.Errorf("it is still refused by %v", got)
		}
	})
}

// A burst of requests with many replica sets, and its answers, leave nothing behind.
func TestMemoryOfAnIdleConnection(t *testing.T) {
	const conns, requests, most = 100, 200, 24 << 10
	var burst []byte
	for i := range uint64(requests) {
		req := readOf("key")
		req.ReplicaSet = &placement.ReplicaSet{Epoch: 1 + i, Nodes: someSet.Nodes}
		burst = requestFrame(burst, i, req)
	}
	answer := Response{Status: OK,
		Record: record.Record{Version: record.Version{HLC: 1}, Value: make([]byte, 1000)}}
	heap := func() int {
		runtime.GC()
		runtime.GC() // pools are emptied by the second
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{},
			handlerFunc(func(_ *Request, respond func(Response)) { respond(answer) }))
		before, goroutines := heap(), runtime.NumGoroutine()
		var open []net.Conn
		for range conns {
			conn, frames := w.rawConn(t, testMax)
			go func() { _, _ = conn.Write(burst) }() // if this fails, so does statuses
			if got := statuses(t, frames, requests, testMax); got[OK] != requests {
				t.Fatalf("answers: %v", got)
			}
			open = append(open, conn)
		}
		synctest.Wait()
		if each := (heap() - before) / conns; each > most {
			t.Errorf("each takes %d bytes of the heap, want %d at most", each, most)
		}
		if each := (runtime.NumGoroutine() - goroutines + conns/2) / conns; each > 2 {
			t.Errorf("each takes %d goroutines, want 2", each)
		}
		runtime.KeepAlive(open)
	})
}

// A node that restarts works through the handshakes of all gateways one by one, which takes longer
// than their DialTimeout. It can't tell which of them have given up.
func TestACrowdOfGatewaysGetsIn(t *testing.T) {
	const gateways, handshake = 100, 30 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w, cpu := newNetwork(), make(chan struct{}, 1)
		var handshakes atomic.Int64
		n := w.startNode(t, "n1", "a:1", ServerOptions{Admit: func(*http.Request) (Caller, error) {
			handshakes.Add(1)
			cpu <- struct{}{}
			time.Sleep(handshake)
			<-cpu
			return Caller{}, nil
		}}, newMemory())
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for range gateways {
			w.startPool(t, PoolOptions{}).Outages(gone, map[string]string{"n1": "a:1"})
		}
		time.Sleep(3 * gateways * handshake)
		n.mu.Lock()
		defer n.mu.Unlock()
		if in := n.gateways.first.used; in != gateways || handshakes.Load() > 2*gateways {
			t.Errorf("%d of %d are in, after %d handshakes", in, gateways, handshakes.Load())
		}
	})
}
