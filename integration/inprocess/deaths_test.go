package inprocess_test

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file crosses each planned change of the placement with each of its phases, each kind of node, and each way to die.

var deathStride = flag.Int("death-stride", 0, "run every `n`th combination of TestOneNodeMayDie; 1 runs all")

const (
	rebalanceAfter = 8 * time.Second
	// evictionSlack is the time to notice a death, to ask the nodes, and for a new node to count.
	evictionSlack = 6 * time.Second
	controller    = "the controller" // stands for the node whose turn it is
)

type plannedChange struct {
	name    string
	nodes   int
	zones   string   // a letter for each node
	victims []string // a node of each kind
	ballast int      // MiB of values with which a handoff outlasts an eviction
	begin   func(*ordeal)
}

var plannedChanges = []plannedChange{
	{"join", 3, "", []string{"n1", "n4"}, 4, func(o *ordeal) { o.start("n4") }},
	{"join of three", 3, "", []string{"n1", "n4"}, 6, func(o *ordeal) { o.start("n4"); o.start("n5"); o.start("n6") }},
	{"join in a zone", 4, "abcc", []string{"n1", "n2", "n3", "n5"}, 6, func(o *ordeal) { o.start("n5", "-zone", "a") }},
	{"leave", 5, "", []string{"n1", "n5"}, 14, func(o *ordeal) { o.askToLeave("n5") }},
	{"leave of the fourth", 4, "", []string{"n1", "n4"}, 10, func(o *ordeal) { o.askToLeave("n4") }},
	{"weight", 5, "", []string{"n1", "n5"}, 8, func(o *ordeal) { o.restart("n5", "-weight", "4") }},
	{"zone", 4, "abcc", []string{"n1", "n3", "n4"}, 6, func(o *ordeal) { o.restart("n4", "-zone", "a") }},
	{"raise", 6, "", []string{"n1"}, 8, func(o *ordeal) {
		o.replicas = 5
		for _, id := range o.Nodes() {
			o.WaitWhole(o.t)
			o.restart(id)
		}
	}},
}

// A phase is when the node dies. A long phase lasts until the cluster has dealt with the death.
type phase string

const (
	proposal     phase = "proposal"
	handoff      phase = "handoff"
	longHandoff  phase = "long handoff"
	backfill     phase = "backfill"
	longBackfill phase = "long backfill"
	cleanup      phase = "cleanup"
)

type death string

const (
	forGood    death = "for good"
	replaced   death = "with a successor" // the machine vanishes without a reset, and a new node starts at once
	reboot     death = "for a moment"
	longOutage death = "until it is evicted"
	newDisk    death = "with its disk"
)

func TestOneNodeMayDie(t *testing.T) {
	t.Parallel()
	stride, count := *deathStride, 0
	if stride == 0 {
		stride = tier.UnderRace(263, 67)
	}
	for _, change := range plannedChanges {
		for _, when := range []phase{longBackfill, proposal, handoff, longHandoff, backfill, cleanup} {
			victims := change.victims
			if when == proposal {
				victims = append(slices.Clone(victims), controller)
			}
			for _, victim := range victims {
				for _, how := range []death{forGood, replaced, reboot, longOutage, newDisk} {
					if count++; (count-1)%stride != 0 {
						continue
					}
					t.Run(fmt.Sprintf("%s/%s/%s/%s", change.name, when, victim, how), func(t *testing.T) {
						t.Parallel()
						withOrdeal(t, change, when == longHandoff, func(o *ordeal) { o.run(change, when, victim, how) })
					})
				}
			}
		}
	}
}

func (o *ordeal) run(change plannedChange, when phase, victim string, how death) {
	resume := o.reach(change, when)
	if victim == controller {
		ids := o.placed()
		victim = ids[int(time.Now().Unix()/60)%len(ids)]
	}
	o.die(victim, how)
	if when == longBackfill && len(o.running()) >= o.replicas && !o.isWaitingFor(victim) {
		o.until(10*time.Minute, "the copies are replaced", o.hasHandedOff)
		o.expectHistory()
	}
	resume()
	o.start("n9")
	o.settle()
}

// reach begins a change, and returns in one of its phases. resume ends a long backfill.
func (o *ordeal) reach(change plannedChange, when phase) (resume func()) {
	_, before, err := o.consul.Get(placementKey, nil)
	if err != nil {
		o.t.Fatal(err)
	}
	change.begin(o)
	if resume = func() {}; when == proposal {
		return resume
	}
	if _, _, err := o.consul.Get(placementKey, &api.QueryOptions{WaitIndex: before.LastIndex}); err != nil {
		o.t.Fatal(err)
	}
	if when == longBackfill || when == backfill {
		resume = o.StallBackfills()
		o.until(time.Minute, "the handoff ends", o.hasHandedOff)
	}
	switch when {
	case handoff, longHandoff:
		if o.hasHandedOff() {
			o.t.Fatal("the handoff has ended too soon for this test")
		}
	case backfill:
		resume()
		o.awaitLog("backfilling history from other nodes")
	case cleanup:
		o.awaitLog("history backfill is complete")
	}
	return resume
}

// awaitLog returns within a few round trips after some node has logged a text.
func (o *ordeal) awaitLog(text string) {
	o.t.Helper()
	hasLogged := func(id string) bool { return strings.Contains(o.Log(o.t, id), text) }
	for end := time.Now().Add(time.Minute); !slices.ContainsFunc(o.Nodes(), hasLogged); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			o.t.Fatalf("no node logs %q", text)
		}
	}
}

// die ends a node, and returns when the placement has dealt with that, or can't.
func (o *ordeal) die(id string, how death) {
	if how == replaced {
		o.Isolate(o.t, id)
		o.start("n8")
	}
	o.Kill(o.t, id)
	o.Forget(id)
	switch died := time.Now(); {
	case how == newDisk:
		o.Wipe(o.t, id)
		if o.leaving == id {
			o.leaving = ""
		}
		fallthrough
	case how == reboot:
		o.until(time.Minute, "it reboots", func() bool { return time.Since(died) > 3*time.Second })
	case len(o.running()) < o.replicas:
		o.until(time.Minute, "time passes", func() bool { return time.Since(died) > rebalanceAfter+evictionSlack })
	default:
		o.until(rebalanceAfter+evictionSlack, id+" is evicted", func() bool { return !o.isWaitingFor(id) })
	}
	if how != forGood && how != replaced {
		o.start(id)
	}
}

// isWaitingFor reports whether a node is dead, and in the placement.
func (o *ordeal) isWaitingFor(id string) bool {
	return slices.Contains(o.placed(), id) && !slices.Contains(o.Nodes(), id)
}

// An autoscaling group ends each old machine while its successor joins.
func TestAllMachinesAreReplacedInTurn(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for _, when := range []phase{handoff, longBackfill} {
		t.Run(string(when), func(t *testing.T) {
			t.Parallel()
			withOrdeal(t, plannedChange{nodes: 3}, false, func(o *ordeal) {
				for i := 1; i <= 3; i++ {
					resume := o.reach(plannedChange{begin: func(o *ordeal) { o.start(fmt.Sprint("n", i+3)) }}, when)
					o.die(fmt.Sprint("n", i), forGood)
					o.until(time.Minute, "the copies are replaced", o.hasHandedOff)
					resume()
					o.settle()
				}
			})
		})
	}
}

// If each join went ahead at the death, slots would move more often than former replicas can stand in.
func TestJoinsWaitForABackfillWhileANodeIsEvicted(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	change := plannedChange{nodes: 5, begin: func(o *ordeal) { o.start("n6") }}
	withOrdeal(t, change, false, func(o *ordeal) {
		resume := o.reach(change, longBackfill)
		o.start("n7")
		o.start("n8")
		time.Sleep(15 * time.Second)
		o.die("n1", forGood)
		o.until(time.Minute, "the copies are replaced", o.hasHandedOff)
		resume()
		o.settle()
	})
}

// settle waits until all running nodes are placed and have all history, and checks the history without one of them.
func (o *ordeal) settle() {
	o.t.Helper()
	o.until(15*time.Minute, "all changes are done", func() bool {
		return o.placement().Replicas == o.replicas && slices.Equal(o.placed(), o.running()) &&
			o.allNodes(func(p placement.Progress) bool { return !p.CopiesPast })
	})
	if slices.Contains(o.Nodes(), o.leaving) {
		if err := o.AwaitExit(o.t, o.leaving); err != nil {
			o.t.Fatalf("%s ends with %v after it has left", o.leaving, err)
		}
		o.Forget(o.leaving)
	}
	o.until(inprocess.Patience, "former replicas free their slots", func() bool { return !o.hasSurplusCopies() })
	o.expectHistory()
	o.Cut(o.t, "g1", o.running()[0])
	o.expectHistory()
	o.Heal(o.t, "g1", o.running()[0])
	o.WaitWhole(o.t)
}
