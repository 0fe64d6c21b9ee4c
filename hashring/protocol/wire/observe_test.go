package wire

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWhatIsObserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		var delay atomic.Int64
		start := func() *node {
			return w.startNode(t, "n1", "a:1", ServerOptions{Note: func(ping []byte) []byte {
				time.Sleep(time.Duration(delay.Load())) // fake time
				return append([]byte("re "), ping...)
			}}, answersAfter(200*time.Millisecond))
		}
		n, p := start(), w.startPool(t, PoolOptions{Measure: true})
		// expect checks in how many of the next five seconds a ping was late, a request was late, and an outage began.
		expect := func(what string, each func(), pings, requests, outages int) (note string) {
			t.Helper()
			var got [3]int
			for range 5 {
				each()
				time.Sleep(time.Second) // fake time
				o := p.Observe(250*time.Millisecond, []byte("hello"))["n1"]
				for i, is := range []bool{o.LatePing, o.LateRequest, o.Outage} {
					if is {
						got[i]++
					}
				}
				note = string(o.Note)
			}
			if want := [3]int{pings, requests, outages}; got != want {
				t.Errorf("%s: late pings, late requests and outages are %v, want %v", what, got, want)
			}
			return note
		}
		send := func(req *Request) func() {
			return func() { p.Send("n1", "a:1", req, time.Now().Add(time.Second), make(chan Reply, 1)) }
		}
		idle := func() {}
		expect("a slow list", send(&Request{Op: OpList, Limit: 1}), 0, 0, 0)
		if note := expect("idle", idle, 0, 0, 0); note != "re hello" {
			t.Errorf("the pong carries %q", note)
		}
		expect("slow reads", send(readOf("k")), 0, 5, 0)
		expect("slow reads behind large values", func() {
			send(readOf("k"))()
			send(writeOf("k", strings.Repeat("v", bulkBytes)))()
		}, 0, 0, 0)

		delay.Store(int64(200 * time.Millisecond))
		for range 90 { // long enough for RoundTrip to take the delay for the distance
			time.Sleep(time.Second) // fake time
			p.Observe(250*time.Millisecond, nil)
		}
		expect("a longer route", idle, 5, 0, 0)
		delay.Store(0)
		time.Sleep(time.Second) // fake time
		p.Observe(250*time.Millisecond, nil)

		n.stop()
		expect("a crash", idle, 0, 0, 1)
		expect("the same outage", idle, 0, 0, 0)
		n = start()
		expect("a start", idle, 0, 0, 0)
		if err := n.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		expect("a graceful shutdown", idle, 0, 0, 0)
	})
}
