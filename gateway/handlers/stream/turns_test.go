package stream

import (
	"io"
	"runtime"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestPagedStreamsThatAreNotReadHoldNoPages(t *testing.T) {
	tier.CI(t)
	const streams, mostPerStream, mostPerPage = 4 * maxTurns, 64 << 10, 1 << 20
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 2500, 500)
		// Each client reads its first page, as the buffers of a real connection do, and then no more.
		before := liveHeap()
		var clients sync.WaitGroup
		t.Cleanup(clients.Wait)
		for range streams {
			clients.Go(func() {
				c := g.watch("a/?paged")
				time.Sleep(time.Second)
				_, _ = io.CopyN(io.Discard, c.body, 700<<10) // it ends with the test, unless the stream gets a second turn
			})
		}
		time.Sleep(5 * time.Second)
		if got, most := liveHeap()-before, maxTurns*mostPerPage+streams*mostPerStream; got > most {
			t.Errorf("%d streams take %d bytes, want at most %d", streams, got, most)
		}
		other := (&client{t: t}).send(g, "GET /watch/a/?paged HTTP/1.1\r\nUser-Agent: other")
		began := time.Now()
		if b := other.nextPaged(); len(b.keys) != 2500 || time.Since(began) > time.Second {
			t.Errorf("another client gets %d keys after %v", len(b.keys), time.Since(began))
		}
	})
}

func TestAPagedStreamOutlastsAClientThatPausesForSomeHeartbeats(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 200, 500)
		c := g.watch("a/?paged&heartbeat=1s")
		if _, err := c.body.Peek(1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		if b := c.nextPaged(); len(b.keys) != 200 {
			t.Errorf("the stream has %d keys", len(b.keys))
		}
	})
}

func TestMorePagedStreamsThanTurnsGetTheirFolders(t *testing.T) {
	tier.CI(t)
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 1100, 1)
		var clients sync.WaitGroup
		for range 2 * maxTurns {
			clients.Go(func() {
				c := g.watch("a/?paged")
				time.Sleep(time.Second)
				if b := c.nextPaged(); len(b.keys) != 1100 {
					t.Errorf("a stream has %d keys", len(b.keys))
				}
			})
		}
		clients.Wait()
	})
}
