package status

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/monitor/health"
	"ringkv/hashring/placement"
)

func TestScrapesSeldomAskTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, state, asked := localSignals{view: new(placement.View), ready: true}, health.Well, 0
		m := newStatusMetrics(func() localSignals { return now }, func(*placement.View) *health.Status {
			asked++
			return &health.Status{State: state}
		})
		scrape := func(when string, scrapes, mostAsked int) {
			t.Helper()
			asked = 0
			var got health.Level
			for range scrapes {
				time.Sleep(15 * time.Second) // fake time
				got = m.current().State
			}
			if got != state || asked > mostAsked {
				t.Errorf("%s: %s after asking %d times, want %s after %d at most", when, got, asked,
					state, mostAsked)
			}
		}
		scrape("an hour in which all is well", 240, 12)
		now.view, state = new(placement.View), health.Down
		scrape("nodes have died", 1, 1)
		state = health.Short
		scrape("trouble ends by itself", 1, 1)
		scrape("an hour with a node down", 240, 18)
		now.ready, state = false, health.Down
		scrape("nodes refuse the gateway", 1, 1)
		now.ready, state = true, health.Well
		m.store(now, &health.Status{State: state})
		scrape("a user has just asked", 1, 0)
	})
}
