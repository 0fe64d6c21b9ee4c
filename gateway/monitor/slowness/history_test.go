package slowness

import (
	"testing"
	"time"

	"ringkv/hashring/protocol/wire"
)

func TestWhatALinkRemembers(t *testing.T) {
	outage := wire.Observation{Outage: true}
	pong := func(note string) wire.Observation { return wire.Observation{Note: []byte(note)} }
	for _, tt := range []struct {
		name     string
		bySecond map[int]wire.Observation
		seconds  int
		want     peer
	}{
		{"two outages", map[int]wire.Observation{0: outage, 80: outage}, 80, peer{outages: 2}},
		{"two outages far apart", map[int]wire.Observation{0: outage, 100: outage}, 100, peer{outages: 1}},
		{"an old pong", map[int]wire.Observation{0: pong("{}")}, 12, peer{tells: true}},
		{"a restart", map[int]wire.Observation{0: outage, 5: pong("{}")}, 5,
			peer{responds: true, tells: true, outages: 1, restarted: true}},
		{"an outage of a node that sends no uptime", map[int]wire.Observation{0: outage, 5: pong("")}, 5,
			peer{responds: true, outages: 1}},
		{"a late request in a rebalance that has ended",
			map[int]wire.Observation{0: pong(`{"copying":true}`), 1: {LateRequest: true}, 2: pong("{}")}, 2,
			peer{responds: true, tells: true}},
	} {
		var l link
		now := time.Now()
		for second := range tt.seconds + 1 {
			now = now.Add(time.Second)
			l.add(now, tt.bySecond[second])
		}
		if got := l.peer("", now); got != tt.want {
			t.Errorf("after %s, the node is %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
