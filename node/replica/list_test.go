package replica_test

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// An asker that takes only small values gets each page of names all the same.
func TestPageOfNamesFitsIntoAMessage(t *testing.T) {
	for _, size := range []int{10, 300, 600, wire.MaxKey} {
		st := newStore()
		var b store.Batch
		for i := range wire.MaxList {
			b.Records = append(b.Records, record.Record{Version: ver(1),
				Key: fmt.Sprintf("%04d%s", i, strings.Repeat("k", size-4))})
		}
		if err := st.Apply(b); err != nil {
			t.Fatal(err)
		}
		server := wire.NewServer(wire.ServerOptions{Node: "a", Replicas: 3, MaxValue: 1 << 10},
			start(t, st, true))
		web := httptest.NewServer(server)
		pool := wire.NewPool(wire.PoolOptions{Replicas: 3, MaxValue: 1 << 10})
		answer := make(chan wire.Reply, 1)
		pool.Send("a", web.Listener.Addr().String(),
			&wire.Request{Op: wire.OpList, Limit: wire.MaxList}, time.Now().Add(9*time.Second), answer)
		if got := <-answer; got.Err != nil || got.Response.Status != wire.OK {
			t.Errorf("keys of %d bytes: %v %v %s", size, got.Err, got.Response.Status,
				got.Response.Detail)
		}
		pool.Close()
		server.Close()
		web.Close()
	}
}

// When too many lists wait, new ones are refused at once. Those that have begun get their next page,
// and changes are named without waiting.
func TestNewListsAreRefusedFirst(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := startWith(t, st, true, replica.Options{Limits: limitstest.Expect(t, "list_queue")})
		first := &wire.Request{Op: wire.OpList, Limit: 9, List: wire.ListOptions{Follow: true}}
		changes := *first
		changes.List.Since = f.want(first, wire.OK).Report.Cursor
		st.listing = make(chan struct{})
		var waiting []<-chan wire.Response
		for range 1024 {
			waiting = append(waiting, f.send(first))
		}
		f.want(first, wire.Overloaded)
		waiting = append(waiting, f.send(&wire.Request{Op: wire.OpList, Limit: 9, After: "k"}))
		f.want(&changes, wire.OK)
		close(st.listing)
		for _, answer := range waiting {
			if got := <-answer; got.Status != wire.OK {
				t.Fatalf("a list that was admitted ends with %v", got.Status)
			}
		}
		f.want(first, wire.OK)
	})
}

// The sum has the key's old version, and by the time of the answer, the key has no open ballot any more.
func TestARestartedNodeNamesAKeyThatIsWrittenDuringItsWalk(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st, v := newStore(), view(t, "disk-a")
		f := startWith(t, st, true, replica.Options{View: func() *placement.View { return v }})
		f.want(f.request(wire.OpWrite, "k", ver(1), "old"), wire.OK)
		intent := &wire.Request{Op: wire.OpPrepare, Key: "k", Ballot: ver(2), Intent: true, ReplicaSet: f.replicas("k")}
		f.want(intent, wire.OK)
		synctest.Wait() // a starting replica may list its store
		st.listed = func() { f.want(f.request(wire.OpWrite, "k", ver(2), "new"), wire.OK) }
		got := f.want(&wire.Request{Op: wire.OpList, Limit: 9, Generation: v.Generation(),
			List: wire.ListOptions{Follow: true, Compare: wire.NodeSet("").With(0)}}, wire.OK).Report
		if len(got.Sums) != 1 || len(got.Records) != 1 || got.Records[0].Version != ver(2) {
			t.Errorf("the answer has the sums %v and the records %+v, want one sum, and the new record", got.Sums, got.Records)
		}
	})
}
