package watch

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/foldercache"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
)

// pretendNodes has the Watcher see a placement of so many nodes. Only a, b and c are registered and read.
func (f *fixture) pretendNodes(t *testing.T, n int) {
	actual := f.Cluster.View()
	nodes := append([]placement.Node(nil), actual.Document().Nodes...)
	for len(nodes) < n {
		nodes = append(nodes, placement.Node{ID: fmt.Sprint("n", len(nodes)), Weight: 1})
	}
	doc, err := placement.First(nodes, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(doc, &placement.Snapshot{Members: actual.Members()})
	if err != nil {
		t.Fatal(err)
	}
	f.w.opt.View = func() *placement.View { return view }
}

// Streams have their folder read by Keep, as blocking queries do.
func TestABusyFolderIsReadLessOftenAmongMoreNodes(t *testing.T) {
	const busy = 6 * time.Second // fake time
	for nodes, interval := range map[int]time.Duration{3: readEvery, 9: 3 * readEvery, 90: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.pretendNodes(t, nodes)
			time.Sleep(time.Second) // fake time: a record that arrives at the instant of a read costs a second pass
			defer f.w.Keep(foldercache.Spec{Prefix: "a/"})()
			time.Sleep(time.Microsecond)
			for began := time.Now(); time.Since(began) < busy; time.Sleep(20 * time.Millisecond) {
				f.Fill("a/k")
			}
			least, most := int64(busy/(interval+moment+straggle)), int64(busy/interval+burstReads)
			if got := f.reads.Load(); got < least || got > most {
				t.Errorf("%d nodes: %d reads, want %d to %d", nodes, got, least, most)
			}
		})
	}
}

func TestALoneChangeOfAFolderWaitsNoLongerAmongMoreNodes(t *testing.T) {
	// delays returns how long changes take: right after the watch has begun, soon after that, and after a busy time.
	delays := func(nodes int) (took [3]time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.pretendNodes(t, nodes)
			change := func(keys int) time.Duration {
				f.listInBackground(t, "a/", keys)
				time.Sleep(2 * readEvery)
				began := time.Now()
				f.Fill(fmt.Sprint("a/", keys))
				f.clients.Wait()
				return time.Since(began)
			}
			took[0], took[1] = change(0), change(1)
			for range 50 {
				f.Fill("a/0")
				time.Sleep(readEvery)
			}
			time.Sleep(2 * maxBusyInterval)
			took[2] = change(2)
		})
		return took
	}
	// A lone change waits only for the reports of the other replicas, which take no fake time.
	var want [3]time.Duration
	for _, nodes := range []int{3, 90} {
		if got := delays(nodes); got != want {
			t.Errorf("changes take %v among %d nodes, want %v", got, nodes, want)
		}
	}
}
