//go:build integration && linux

package processes

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// Three faults of any kind come at any time, one into the other. Then all is mended and judged.
// With -minutes it goes on with the same cluster.
func TestAnyThreeFaultsLoseNothing(t *testing.T) {
	tier.Verify(t)
	needLinks(t)
	rng := newRandom(t)
	c := NewCluster(t, Options{Gateways: 2, Grouped: true})
	var written []oracle.Op // some of what earlier rounds wrote, for a last look
	for began, round := time.Now(), 0; round < *rounds ||
		time.Since(began) < time.Duration(*minutes)*time.Minute; round++ {
		good := t.Run("", func(t *testing.T) {
			l := load.Start(t, c, load.Changing, "g1", "g2")
			c.breakThree(t, l, rng)
			c.WaitWhole(t)
			l.Continue(t, load.Rate/2)
			promise := whateverFails
			promise.Linear = true
			l.Judge(t, promise)
			for i, op := range l.History.Ops() {
				if i%20 == 0 && op.Kind == oracle.Put && op.Outcome == oracle.OK &&
					strings.Contains(op.Key, "/once/") {
					written = append(written, op)
				}
			}
		})
		if !good {
			return
		}
	}
	for _, op := range written {
		r := c.client.Get(t.Context(), c.Address(t, pick(rng, c.Gateways())), op.Key)
		if r.Status != 200 || r.Value != op.Value {
			t.Errorf("GET %s = %v long after %v, want what was written", op.Key, r, op)
		}
	}
}

// breakThree breaks three things, and mends them in any order.
func (c *Cluster) breakThree(t *testing.T, l *load.Load, rng *rand.Rand) {
	var mends []func()
	broken := map[string]bool{}
	for len(mends) < 3 {
		f := faults[rng.IntN(len(faults))]
		victims := slices.DeleteFunc(f.victims(c), func(name string) bool { return broken[name] })
		// A second disk lost would be one too many. While all gateways are frozen no request ends.
		once := f.name == "wipe" || strings.HasSuffix(f.name, "a gateway")
		// The manual forbids starting a new node while Consul lacks the placement.
		forbidden := (f.name == "wipe" && broken["empty"]) || (f.name == "empty" && broken["wipe"])
		if len(victims) == 0 || (once && broken[f.name]) || forbidden {
			continue
		}
		victim := pick(rng, victims)
		broken[f.name], broken[victim] = true, true
		l.Fault("%s: %s", f.name, victim)
		t.Logf("%s: %s", f.name, victim)
		mends = append(mends, f.begin(c, t, victim))
		l.Pass(t, rng.IntN(load.Rate))
	}
	for _, i := range rng.Perm(len(mends)) {
		mends[i]()
		l.Pass(t, rng.IntN(50))
	}
}

// A fault breaks one victim. It returns what mends that.
type fault struct {
	name    string
	victims func(*Cluster) []string
	begin   func(c *Cluster, t testing.TB, victim string) (mend func())
}

var faults = []fault{
	{"kill", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		c.Kill(t, id)
		return func() { c.Start(t, id) }
	}},
	{"restart", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		c.Stop(t, id)
		return func() { c.Start(t, id) }
	}},
	{"destroy", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		c.Destroy(t, id)
		return func() { c.Start(t, id) }
	}},
	{"wipe", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		c.Kill(t, id)
		c.Wipe(t, id)
		return func() { c.Start(t, id) }
	}},
	{"freeze", (*Cluster).Nodes, freeze},
	{"freeze a gateway", (*Cluster).Gateways, freeze},
	{"kill a gateway", (*Cluster).Gateways, func(c *Cluster, t testing.TB, name string) func() {
		c.Kill(t, name)
		return func() { c.Start(t, name) }
	}},
	{"stop", consul, func(c *Cluster, _ testing.TB, _ string) func() {
		c.Consul.Kill()
		return c.Consul.Restart
	}},
	{"freeze", consul, func(c *Cluster, _ testing.TB, _ string) func() {
		c.Consul.Pause()
		return c.Consul.Resume
	}},
	{"empty", consul, func(c *Cluster, _ testing.TB, _ string) func() {
		c.Consul.Kill()
		return c.Consul.Empty
	}},
	{"slow disk", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		return inject(t, c.process(t, id), "fsync:delay_enter=100000")
	}},
	{"bad disk", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		stop := inject(t, c.process(t, id), "fsync:error=EIO")
		return func() { c.Kill(t, id); stop(); c.Start(t, id) } // only a restart cures it
	}},
	{"cut from n1", everyone, func(c *Cluster, t testing.TB, from string) func() {
		return c.until(t, c.link(t, from, "n1", drop))
	}},
	{"refused by n2", everyone, func(c *Cluster, t testing.TB, from string) func() {
		return c.until(t, c.link(t, from, "n2", refuse))
	}},
	{"cut from Consul", everyone, func(c *Cluster, t testing.TB, from string) func() {
		return c.until(t, c.toConsul(t, from))
	}},
	{"lost answers", (*Cluster).Nodes, func(c *Cluster, t testing.TB, id string) func() {
		return c.until(t, c.answers(t, id))
	}},
	{"lost packets", consul, func(c *Cluster, t testing.TB, _ string) func() {
		return c.until(t, lose(0.05))
	}},
}

func consul(*Cluster) []string     { return []string{"Consul"} }
func everyone(c *Cluster) []string { return append(c.Gateways(), c.Nodes()...) }

func freeze(c *Cluster, t testing.TB, name string) func() {
	c.Freeze(t, name)
	return func() { c.Thaw(t, name) }
}

// until cuts a link, and returns what heals it.
func (c *Cluster) until(t testing.TB, rule string) func() {
	cut := cutOff(t, rule)
	return func() { cut.heal(t) }
}
