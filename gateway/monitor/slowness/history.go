package slowness

import (
	"encoding/json"
	"math/bits"
	"slices"
	"time"

	"ringkv/hashring/protocol/wire"
)

// This file turns the samples of each second into the facts that judge goes by.

const (
	// Outages and pauses count for flapMemory, but only while the last one is younger than flapQuiet.
	flapMemory = 90 * time.Second
	flapQuiet  = 30 * time.Second
	// pongTTL is how long a node counts as responding after a pong. It outlasts two of a gateway's pings.
	pongTTL = 12 * time.Second
)

// A series has a duration for each second of the window, the latest first.
type series [window]time.Duration

func (s *series) add(d time.Duration) {
	copy(s[1:], s[:])
	s[0] = d
}

// level returns the highest duration that the series has reached in lasting of its seconds.
func (s series) level() time.Duration {
	slices.Sort(s[:])
	return s[window-lasting]
}

// marks has a bit for each second of the window, the latest lowest.
type marks uint

func (m *marks) add(set bool) {
	*m = *m << 1 & (1<<window - 1)
	if set {
		*m |= 1
	}
}

func (m marks) count() int { return bits.OnesCount(uint(m)) }

// events has the times of recent outages or pauses, the oldest first.
type events []time.Time

// add is called once a second. happened says whether there was an event in that second.
func (e *events) add(now time.Time, happened bool) {
	*e = slices.DeleteFunc(*e, func(at time.Time) bool { return now.Sub(at) > flapMemory })
	if happened {
		*e = append(*e, now)
	}
}

func (e events) count(now time.Time) int {
	if len(e) == 0 || now.Sub(e[len(e)-1]) > flapQuiet {
		return 0
	}
	return len(e)
}

// A link is the recent history of one node, as this program sees it.
type link struct {
	latePings, lateRequests marks
	outages                 events
	ponged                  time.Time
	vitals                  vitals
	tells                   bool
}

func (l *link) add(now time.Time, o wire.Observation) {
	l.latePings.add(o.LatePing)
	l.lateRequests.add(o.LateRequest && !l.vitals.Copying)
	l.outages.add(now, o.Outage)
	if o.Note != nil {
		l.ponged, l.vitals = now, vitals{}
		l.tells = json.Unmarshal(o.Note, &l.vitals) == nil
	}
}

func (l *link) peer(id string, now time.Time) peer {
	p := peer{id: id, responds: now.Sub(l.ponged) < pongTTL, vitals: l.vitals, tells: l.tells,
		latePings: l.latePings.count(), lateRequests: l.lateRequests.count(), outages: l.outages.count(now)}
	if l.tells && len(l.outages) > 0 {
		const noticedWithin = 3 * time.Second
		started := l.ponged.Add(-time.Duration(l.vitals.Uptime) * time.Second)
		p.restarted = started.After(l.outages[0].Add(-noticedWithin))
	}
	return p
}
