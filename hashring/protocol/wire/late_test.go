package wire

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// unreachable returns a pool whose connections never come about.
func unreachable(t *testing.T) *Pool {
	return startPool(t, PoolOptions{Dial: func(ctx context.Context, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}})
}

// What nobody waits for any more takes no memory, even if it could never leave.
func TestLateRequestsLeaveTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, to := unreachable(t), make(chan Reply, 100)
		for range cap(to) {
			p.Send("n1", "a:1", writeOf("k", "v"), time.Now().Add(50*time.Millisecond), to)
		}
		time.Sleep(100 * time.Millisecond) // fake time; the pool still tries to connect
		n := (*p.peers.Load())[link{node: "n1"}]
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.why != nil || len(to) != cap(to) || len(n.queue) != 0 {
			t.Errorf("%d of %d requests are answered, and %d wait (%v)", len(to), cap(to),
				len(n.queue), n.why)
		}
	})
}

// A node that can't be reached stays known as such for as long as it is asked.
func TestNodeThatIsAskedIsNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, to := unreachable(t), make(chan Reply, 1)
		for i := range 1800 {
			if i > 10 && !p.Silent("n1") {
				t.Fatalf("after %d s, the node is taken for one that was never asked", i)
			}
			p.Send("n1", "a:1", readOf("k"), time.Now().Add(time.Second/2), to)
			<-to
			time.Sleep(time.Second) // fake time
		}
	})
}
