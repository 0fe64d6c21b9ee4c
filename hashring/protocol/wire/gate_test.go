package wire

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var respondsOK = scriptedNodeFunc(func(respond func(Response)) { respond(Response{Status: OK}) })

type scriptedNodeFunc func(respond func(Response))

func (f scriptedNodeFunc) Handle(_ *Request, respond func(Response)) { f(respond) }

func readFromN1(p *Pool) Reply {
	to := make(chan Reply, 1)
	p.Send("n1", "a:1", readOf("key"), time.Now().Add(time.Minute), to)
	return <-to
}

func TestCallersOpenTheirGatesWithTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, node, early, late := newNetwork(), NewGate(), NewGate(), NewGate()
		w.startNode(t, "n1", "a:1", ServerOptions{Gate: node}, respondsOK)
		if reply := readFromN1(w.startPool(t, PoolOptions{Gate: early})); reply.Err != nil || !early.IsClosed() {
			t.Fatalf("while the node's gate is closed: error %v, and IsClosed = %t", reply.Err, early.IsClosed())
		}
		node.Open()
		synctest.Wait()
		if early.IsClosed() {
			t.Error("a connected caller hasn't opened its gate")
		}
		if reply := readFromN1(w.startPool(t, PoolOptions{Gate: late})); reply.Err != nil || late.IsClosed() {
			t.Errorf("after a new caller's first response: error %v, and IsClosed = %t", reply.Err, late.IsClosed())
		}
	})
}

func TestOnlyANodeOfItsOwnClusterOpensACallersGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, node, caller, cluster := newNetwork(), NewGate(), NewGate(), ""
		node.Open()
		w.startNode(t, "n1", "a:1", ServerOptions{Gate: node, ClusterID: func() (string, bool) { return "p:1", true }}, respondsOK)
		p := w.startPool(t, PoolOptions{Gate: caller, ClusterID: func() string { return cluster }})
		for _, id := range []string{"", "p:2", "p:1"} {
			synctest.Wait()
			cluster = id
			readFromN1(p)
			if caller.IsClosed() != (id != "p:1") {
				t.Errorf("in the cluster %q, IsClosed = %t", id, caller.IsClosed())
			}
		}
	})
}

func TestAnOpenGateRejectsCallersOfTheLastRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, gate := newNetwork(), NewGate()
		n := w.startNode(t, "n1", "a:1", ServerOptions{Gate: gate, ClusterID: func() (string, bool) { return "p:1", true }}, never)
		greet := func() io.ReadCloser {
			conn, err := w.dial(t.Context(), "a:1")
			if err != nil {
				t.Fatal(err)
			}
			say(t, conn, handshakeV12(false))
			return conn
		}
		early := greet()
		defer early.Close()
		go func() {
			time.Sleep(time.Second)
			if got := n.OldestCaller(); got != OldestVersion {
				t.Errorf("OldestCaller() = %d beside a caller of the last release", got)
			}
			gate.Open()
		}()
		frames := recordedFrames(t)
		if got, _ := io.ReadAll(early); string(got) != welcomeV12+frames["gate open"]+frames["leaving"] {
			t.Errorf("a connected caller gets %q", got)
		}
		late := greet()
		defer late.Close()
		if got, _ := io.ReadAll(late); !strings.Contains(string(got), lastReleaseCaller) {
			t.Errorf("a new caller gets %q", got)
		}
		synctest.Wait()
		if n.OldestCaller() != Version || n.TooOldPeer() != "" {
			t.Errorf("afterwards, OldestCaller() = %d, and TooOldPeer() = %q", n.OldestCaller(), n.TooOldPeer())
		}
	})
}

func TestAnOpenGateRejectsNodesOfTheLastRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, gate := newNetwork(), NewGate()
		listener := w.listen("a:1")
		p := w.startPool(t, PoolOptions{Gate: gate, IsNode: true, ClusterID: func() string { return "p:1" },
			PlacedReplicas: func() int { return 3 }})
		go readFromN1(p)
		for range 2 { // one connection from before the gate has opened, and one from afterwards
			conn, _ := listener.Accept()
			expect(t, conn, withOwnRange(handshakeV12(false)))
			say(t, conn, welcomeV12)
			synctest.Wait()
			gate.Open()
			began := time.Now()
			_, _ = io.Copy(io.Discard, conn)
			if took := time.Since(began); took > 0 {
				t.Errorf("the pool has kept the connection for %v", took)
			}
			conn.Close()
		}
		synctest.Wait()
		if got := p.Outages(t.Context(), map[string]string{"n1": "a:1"})["n1"].Refusal; got != LastReleaseNode {
			t.Errorf("the refusal is %q, want %q", got, LastReleaseNode)
		}
	})
}
