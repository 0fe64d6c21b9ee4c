package moves

import (
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

// This file adds leases. For leaseTime after a gateway has begun to read the table, it may use that table in place of
// another read, provided that ringkv owns the folder and no move is under way. The gateway's watch of the table never
// reports, so a lease is all that keeps it from serving a released folder.

const (
	leaseTime = 40            // ticks, by the gateway's clock
	leaseWait = leaseTime + 4 // ticks, which is the longest lease on a clock that runs slow by a tenth
)

const (
	outlastLeases       rule = "a release waits for the leases from before its claim"
	noLeaseDuringMove   rule = "a table with a move grants no lease"
	noLeaseForConsul    rule = "nor does a table in which Consul owns the folder"
	leaseFromReadsStart rule = "a lease begins when the read of the table is sent, not when it returns"
)

// A lease is a read of the table by some gateway.
type lease struct {
	table table
	ends  int // the tick at which it expires
}

// readOrLeaseTable returns the table of a valid lease if there is one, and otherwise reads the table.
func (a *actor) readOrLeaseTable() table {
	w := a.w
	if !w.leases {
		return a.readTable()
	}
	// The request may have gone to any gateway. The one with the oldest valid lease is the most dangerous.
	for _, l := range w.granted {
		if w.now < l.ends {
			w.logf("actor %d goes by a lease of %+v", a.id, l.table)
			return l.table
		}
	}
	began, t := w.now, a.readTable()
	a.pause() // the response is on its way
	if w.without == leaseFromReadsStart {
		began = w.now
	}
	if (t.mover == 0 || w.without == noLeaseDuringMove) && (t.owner == ringkv || w.without == noLeaseForConsul) {
		w.granted = append(w.granted, lease{t, began + leaseTime + w.rng.IntN(leaseWait-leaseTime+1)})
	}
	return t
}

// outlastLeases has a release wait until all leases from before its claim have expired.
func (m *mover) outlastLeases(claimed int) bool {
	if w := m.w; w.leases && m.to == consul && w.without != outlastLeases {
		m.sleep(max(claimed+leaseWait-w.now, 0))
	}
	return true
}

func TestHistoriesWithLeases(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error {
			_, err := play(seed, options{leases: true, locks: seed/len(scenes)%4 == 0, log: log})
			return err
		}
	})
}

func TestRulesOfLeases(t *testing.T) {
	for rule, seed := range map[rule]int{outlastLeases: 432, noLeaseDuringMove: 40, noLeaseForConsul: 208,
		leaseFromReadsStart: 3384} {
		t.Run(string(rule), func(t *testing.T) {
			t.Parallel()
			seeds.Needed(t, seed,
				func(seed int) error { _, err := play(seed, options{leases: true, without: rule}); return err },
				func(seed int) error { _, err := play(seed, options{leases: true}); return err })
		})
	}
}
