package stream

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

func TestACursorResumesAtAnotherGateway(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.Fill("a/same", "a/changed", "a/deleted")
		time.Sleep(time.Minute)
		g.put("a/recent", "1")
		c, other := g.watch("a/?once"), newGateway(t, g.Cluster)
		c.next()
		g.onQuery = func(asof.Query) error { return errors.New("an unchanged folder needs no history") }
		c.resume(g, "a/?once&").want("")
		g.put("a/changed", "1")
		g.put("a/changed", "2")
		g.Remove("a/deleted")
		g.put("a/brief", "1")
		g.Remove("a/brief")
		time.Sleep(10 * time.Minute)
		g.put("a/new", "1")
		c.resume(other, "a/?").want("a/changed=2 -a/deleted a/new=1")
		g.Remove("a/same")
		c.want("-a/same")
	})
}

func TestACursorThatHistoryDoesNotExplainGetsAReset(t *testing.T) {
	tier.CI(t)
	run(t, func(t *testing.T, g *gateway) {
		g.put("a/k", "1")
		g.put("b/k", "1")
		g.onQuery = func(q asof.Query) error {
			if q.From.After(record.At(time.Now())) {
				t.Errorf("a query from %v holds up transactions", q.From.Time())
			}
			return nil
		}
		try := func(text string, why reason) {
			t.Helper()
			before := g.metric("ringkv_stream_resets_total", string(why))
			batch := g.watch("a/?once&cursor=" + text).next()
			if !strings.HasPrefix(batch, "reset") || g.metric("ringkv_stream_resets_total", string(why)) != before+1 {
				t.Errorf("the cursor %s gets %.100q, want a reset for %s", text, batch, why)
			}
		}
		own := g.watch("a/?once").want("reset a/k=1").End.Cursor
		try(g.watch("b/?once").want("reset b/k=1").End.Cursor, noMatch)
		try("1-ffffffffffffffff-0000000000000001", noMatch)
		try("1-0-0000000000000001", noHistory)
		try("2-anything", laterFormat)
		for range maxLogLines / 1000 {
			g.fill("a/%d", 1000, 1)
		}
		try(own, tooManyChanges)
		g.onQuery = func(asof.Query) error { return errors.New("no quorum") }
		try(own, busy)
	})
}

func TestClientsThatResumeTogetherShareQueries(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		clients := make([]*client, 200)
		for i := range clients {
			g.put("a/k", fmt.Sprint(i))
			clients[i] = g.watch("a/?once").want(fmt.Sprint("reset a/k=", i))
		}
		queries := 0
		g.onQuery = func(asof.Query) error {
			queries++
			time.Sleep(100 * time.Millisecond)
			return nil
		}
		g.put("a/k", "last")
		var resuming sync.WaitGroup
		for _, c := range clients {
			resuming.Go(func() { c.resume(g, "a/?once&").want("a/k=last") })
		}
		if resuming.Wait(); queries > 2 {
			t.Errorf("%d clients take %d queries, want 2", len(clients), queries)
		}
	})
}
