package status

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/placement"
)

func TestScrapesSeldomAskTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, state, asked := localSignals{view: new(placement.View), ready: true}, diagnosis.Well, 0
		m := newStatusMetrics(func() localSignals { return now }, func(*placement.View) *diagnosis.Status {
			asked++
			return &diagnosis.Status{State: state}
		})
		scrape := func(when string, scrapes, mostAsked int) {
			t.Helper()
			asked = 0
			var got diagnosis.Level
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
		now.view, state = new(placement.View), diagnosis.Down
		scrape("nodes have died", 1, 1)
		state = diagnosis.Short
		scrape("trouble ends by itself", 1, 1)
		scrape("an hour with a node down", 240, 18)
		now.ready, state = false, diagnosis.Down
		scrape("nodes refuse the gateway", 1, 1)
		now.ready, state = true, diagnosis.Well
		m.store(now, &diagnosis.Status{State: state})
		scrape("a user has just asked", 1, 0)
	})
}
