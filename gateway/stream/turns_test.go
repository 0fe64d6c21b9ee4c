package stream

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestPagedStreamsThatAreNotReadHoldNoPages(t *testing.T) {
	const streams, mostPerStream = 4 * maxTurns, 64 << 10
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 2500, 500)
		// Each client reads its first page, as the buffers of a real connection do, and then no more.
		open := func() {
			var clients sync.WaitGroup
			for range streams {
				clients.Go(func() {
					c := g.watch("a/?paged")
					for line, err := "", error(nil); err == nil && !strings.Contains(line, `"up_to"`); {
						line, err = c.body.ReadString('\n')
					}
				})
			}
			t.Cleanup(clients.Wait)
			time.Sleep(5 * time.Second)
		}
		open()
		before := liveHeap()
		open()
		if got := (liveHeap() - before) / streams; got > mostPerStream {
			t.Errorf("each further stream takes %d bytes, want at most %d", got, mostPerStream)
		}
		other := (&client{t: t}).send(g, "GET /watch/a/?paged HTTP/1.1\r\nUser-Agent: other")
		began := time.Now()
		if b := other.nextPaged(); len(b.keys) != 2500 || time.Since(began) > time.Second {
			t.Errorf("another client gets %d keys after %v", len(b.keys), time.Since(began))
		}
	})
}

func TestMorePagedStreamsThanTurnsGetTheirFolders(t *testing.T) {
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
