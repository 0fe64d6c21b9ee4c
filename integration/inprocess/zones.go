package inprocess

import (
	"net/netip"
	"time"
)

// Zones spreads a cluster over the zones a, b and c: n1 and g1 are in a, n2 and g2 in b, n4 in a again, and so on. Consul
// and the clients are next door to all.
type Zones struct {
	AB, AC, BC time.Duration // what a round trip between two zones takes longer than one within a zone
	Rate       int           // bytes a second of each connection between zones; 0 for no limit
}

// Apart returns Zones that are equally far from each other.
func Apart(roundTrip time.Duration) *Zones {
	return &Zones{AB: roundTrip, AC: roundTrip, BC: roundTrip}
}

// zoneOf returns 0, 1 or 2 for a node or gateway, and -1 for other machines.
func zoneOf(machine netip.Addr) int {
	if b := machine.As4(); b[2] == 1 || b[2] == 2 {
		return int(b[3]-1) % 3
	}
	return -1
}

// delay returns what a link takes longer in one direction. z may be nil.
func (z *Zones) delay(l link) (_ time.Duration, crosses bool) {
	from, to := zoneOf(l.from), zoneOf(l.to)
	if z == nil || from == to || min(from, to) < 0 {
		return 0, false
	}
	return [...]time.Duration{1: z.AB, 2: z.AC, 3: z.BC}[from+to] / 2, true
}

// maxBurst is how many bytes arrive at once over a link with a Rate.
const maxBurst = 32 << 10

// sendLocked puts bytes on their way to the other end. No bytes are the end of the stream.
func (c *conn) sendLocked(data []byte) {
	zones := c.host.zones
	delay, crosses := zones.delay(c.link())
	if crosses {
		c.host.crossed += len(data)
	}
	if now := time.Now(); c.busyUntil.Before(now) {
		c.busyUntil = now
	}
	for first := true; first || len(data) > 0; first = false {
		n := len(data)
		if crosses && zones.Rate > 0 {
			n = min(n, maxBurst)
			c.busyUntil = c.busyUntil.Add(time.Duration(n) * time.Second / time.Duration(zones.Rate))
		}
		c.out.send(data[:n], c.busyUntil.Add(latency+delay))
		data = data[n:]
	}
}

// BytesBetweenZones returns how many bytes have been sent from one zone to another so far, without TCP's headers.
func (c *Cluster) BytesBetweenZones() int {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	return c.network.crossed
}
