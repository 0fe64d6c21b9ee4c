package wire

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/limits"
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
		late := w.startPool(t, PoolOptions{})
		if err := read(late); !errors.Is(err, ErrNotSent) ||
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
	})
}
