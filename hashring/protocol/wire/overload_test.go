package wire

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// answersAfter is a Handler whose answers take so long.
func answersAfter(long time.Duration) Handler {
	return handlerFunc(func(_ *Request, respond func(Response)) {
		time.AfterFunc(long, func() { respond(Response{Status: OK}) })
	})
}

// In a saturated program, everything waits for the CPU: the timeout loop, answers and handshakes.
func TestASaturatedProgramBlamesNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 300 * time.Millisecond
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{}, answersAfter(2*wait))
		w.startNode(t, "n2", "b:1", ServerOptions{}, newMemory())
		p := startPool(t, PoolOptions{DialTimeout: wait, yield: func() { time.Sleep(wait) },
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				if addr == "b:1" {
					time.Sleep(4 * wait) // fake time
				}
				return w.dial(ctx, addr)
			}})
		for range 5 {
			if got := ask(t, p, "n1", "a:1", readOf("key"), time.Minute); got.Err != nil ||
				p.Silent("n1") || p.Unheard("n1") >= silentAfter {
				t.Fatalf("%v, silent %v, unheard for %v", got.Err, p.Silent("n1"), p.Unheard("n1"))
			}
		}
		if got := ask(t, p, "n2", "b:1", readOf("key"), time.Minute); got.Err != nil {
			t.Errorf("a node that has just joined: %v", got.Err)
		}
		w.setLost(true)
		got := ask(t, p, "n1", "a:1", readOf("key"), 10*wait)
		if !errors.Is(got.Err, ErrBacklog) || !p.Silent("n1") {
			t.Errorf("a node that is cut off: %v, silent %v", got.Err, p.Silent("n1"))
		}
	})
}

// While all nodes are saturated, none is worse than the others, except for one that says nothing.
func TestSlowNodesAreToldFromFrozenOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		p := w.startPool(t, PoolOptions{})
		for _, id := range []string{"n3", "n1", "n2"} {
			w.startNode(t, id, id+":1", ServerOptions{}, answersAfter(200*time.Millisecond))
			ask(t, p, id, id+":1", readOf("key"), time.Second)
		}
		thaw := make(chan struct{})
		defer close(thaw)
		w.startNode(t, "n3", "frozen:1", ServerOptions{},
			handlerFunc(func(*Request, func(Response)) { <-thaw }))
		to := make(chan Reply, 300)
		for range 100 {
			for id, addr := range map[string]string{"n1": "n1:1", "n2": "n2:1", "n3": "frozen:1"} {
				p.Send(id, addr, readOf("key"), time.Now().Add(time.Minute), to)
			}
			time.Sleep(checkEvery) // fake time
		}
		for id, frozen := range map[string]bool{"n1": false, "n2": false, "n3": true} {
			if p.Silent(id) != frozen || (p.Unheard(id) > 900*time.Millisecond) != frozen {
				t.Errorf("%s: silent %v, unheard for %v", id, p.Silent(id), p.Unheard(id))
			}
		}
		if p.Unheard("never asked") != 0 {
			t.Error("a node that was never asked is unheard")
		}
	})
}
