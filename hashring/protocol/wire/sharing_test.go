package wire

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestConcurrentListsShareAWrite(t *testing.T) {
	list := &Request{Op: OpList, Key: "app/", Limit: 1}
	hold := &Request{Op: OpList, Key: "app/", Limit: 1, List: ListOptions{Holder: 1, Hold: MaxHold}}
	synctest.Test(t, func(t *testing.T) {
		arrived := make(chan func(Response), 100)
		w := newNetwork()
		w.startNode(t, "n1", "a:1", ServerOptions{}, handlerFunc(func(_ *Request, respond func(Response)) { arrived <- respond }))
		p, replies := w.startPool(t, PoolOptions{}), make(chan Reply, cap(arrived))
		send := func(req *Request) {
			p.Send("n1", "a:1", req, time.Now().Add(time.Second), replies)
			synctest.Wait()
		}
		answerOne := func() {
			(<-arrived)(Response{Status: OK})
			synctest.Wait()
		}
		wantAtNode := func(when string, want int) {
			t.Helper()
			if len(arrived) != want {
				t.Errorf("%s, the node has %d unanswered requests, want %d", when, len(arrived), want)
			}
		}
		for range 2 { // answered lists don't count
			for i := range shareFrom {
				send(list)
				wantAtNode("with few lists", i+1)
			}
			send(list)
			send(list)
			wantAtNode("with more lists", shareFrom)
			answerOne()
			wantAtNode("after an answer", shareFrom+1)

			for i, other := range []*Request{readOf("k"), hold} {
				send(list)
				send(other)
				wantAtNode("after another request", shareFrom+3+2*i)
			}

			send(list)
			time.Sleep(checkEvery)
			synctest.Wait()
			wantAtNode("after a while", shareFrom+6)
			for len(arrived) > 0 {
				answerOne()
			}
		}
	})
}
