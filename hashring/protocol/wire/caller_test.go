package wire

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// admit returns options by which a server takes this caller.
func admit(c Caller, err error) ServerOptions {
	return ServerOptions{Admit: func(*http.Request) (Caller, error) { return c, err }}
}

func TestACallerThatIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n1", "a:1", admit(Caller{}, errors.New("nobody knows the asker")), newMemory())
		got := ask(t, w.startPool(t, PoolOptions{}), "n1", "a:1", readOf("key"), time.Second)
		if !errors.Is(got.Err, ErrNotSent) || !strings.Contains(got.Err.Error(), "nobody knows") {
			t.Errorf("%v, want ErrNotSent, and why", got.Err)
		}
	})
}

func TestGatewaysMayNotAskForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "gateways", "a:1", admit(Caller{Gateway: true}, nil), newMemory())
		w.startNode(t, "all", "a:2", admit(Caller{}, nil), newMemory())
		p := w.startPool(t, PoolOptions{})
		for op := OpRead; op <= lastOp; op++ {
			if op == OpWatch || op.isRetired() { // a watch has no answer for now
				continue
			}
			req := &Request{Op: op, ReplicaSet: someSet, Limit: 1, Keys: []string{"key"}, Scan: &Scan{Slots: []int{0}},
				Poll: new(Poll)}
			if !op.ofSlotOnly() {
				req.Key = "key"
			}
			if op.IsBatch() {
				req = &Request{Op: op, Parts: randomParts(rand.New(rand.NewPCG(1, 2)), op)}
			}
			want := OK
			if !op.ofGateways() && !op.IsBatch() { // imports send batches
				want = BadRequest
			}
			if got := ask(t, p, "gateways", "a:1", req, time.Second); got.Response.Status != want {
				t.Errorf("a gateway sends operation %d: %+v, want %d", op, got, want)
			}
			if got := ask(t, p, "all", "a:2", req, time.Second); got.Response.Status != OK {
				t.Errorf("a node sends operation %d: %+v, want OK", op, got)
			}
		}
	})
}

// TestACallerWhoseKeyIsForgotten: all that it has asked is answered. If it is still known otherwise,
// it comes back at once.
func TestACallerWhoseKeyIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, h := newNetwork(), newHeld()
		gone, forget := context.WithCancel(t.Context())
		known := []Caller{{Gone: gone}, {}}
		w.startNode(t, "n1", "a:1", ServerOptions{Admit: func(*http.Request) (Caller, error) {
			next := known[0]
			known = known[1:]
			return next, nil
		}}, h)
		p, to := w.startPool(t, PoolOptions{}), make(chan Reply, 2)
		p.Send("n1", "a:1", readOf("key"), time.Now().Add(time.Minute), to)
		respond := <-h.owed
		forget()
		time.Sleep(goodbyeTime / 2)
		respond(Response{Status: OK})
		if got := <-to; got.Err != nil {
			t.Errorf("a request from before: %v", got.Err)
		}
		time.Sleep(100 * time.Millisecond)
		p.Send("n1", "a:1", readOf("key"), time.Now().Add(time.Minute), to)
		(<-h.owed)(Response{Status: OK})
		if got := <-to; got.Err != nil || len(known) > 0 {
			t.Errorf("a request after it: %v, and %d connections are missing", got.Err, len(known))
		}
	})
}

// A caller whose key is forgotten can't just stay.
func TestACallerThatDoesNotGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		gone, forget := context.WithCancel(t.Context())
		w.startNode(t, "n1", "a:1", admit(Caller{Gone: gone}, nil), newMemory())
		_, frames := w.rawConn(t, 1)
		forget()
		began := time.Now()
		if payload, _, err := frames.next(false); err != nil || kind(payload[0]) != kindLeaving {
			t.Errorf("the node says %v, %v, want that it leaves", payload, err)
		}
		if _, _, err := frames.next(false); err == nil || time.Since(began) != goodbyeTime {
			t.Errorf("then comes %v after %v, want the end after %v", err, time.Since(began), goodbyeTime)
		}
	})
}

func TestGatewaysMayAmendHistory(t *testing.T) {
	for _, op := range []Op{OpVoid, OpAmend} {
		if !op.ofGateways() {
			t.Errorf("a gateway may not send the operation %d", op)
		}
	}
}
