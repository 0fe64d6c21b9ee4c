package migration_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/keyfile"
	"ringkv/integration/harness/tier"
)

// The tests of the files states_*test.go play every short sequence of the steps that change the owner of the key app/k.
// After each sequence they send every kind of request to every kind of program. One rule judges all responses:
//
//	A response shows what clients of /v1/kv/ saw, or it refuses, or it is marked by a warning.
//	Under /v1/ a mark is no excuse, since Consul's clients don't read it.
//
// This file has the steps, states_requests_test.go the requests and the rule, and states_golden_test.go the record of
// the responses. A refusal has the status 501 or 410, or waits for a restore. The rule accepts it for any request, so it
// takes that record to notice a new one.

func TestEveryRequestAfterThreeSteps(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	s := newSurvey(t)
	explore(t, ownerChanges, 3, func(sc *scenario) { sc.sendAllRequests(s) })
	s.reportFaults()
	wantGolden(t, "testdata/states.golden", s.cells.String())
}

func TestEveryRequestAfterFourSteps(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	s := newSurvey(t)
	explore(t, ownerChanges, 4, func(sc *scenario) {
		if len(sc.played) == 4 {
			sc.sendAllRequests(s)
		}
	})
	s.reportFaults()
	wantGolden(t, "testdata/states-four-steps.golden", s.cells.without(readCells(t, "testdata/states.golden")).String())
}

func TestEveryRequestAfterADisaster(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	s := newSurvey(t)
	explore(t, slices.Concat([]scenarioStep{pinStep("app/k")}, unpinAndMoves, disasters), 3, func(sc *scenario) {
		if sc.hadDisaster {
			sc.sendAllRequests(s)
		}
	})
	s.reportFaults()
	wantGolden(t, "testdata/states-disasters.golden", s.cells.without(readCells(t, "testdata/states.golden")).String())
}

// A scenario is a world in which a sequence of steps is played.
type scenario struct {
	*world
	fromConsul string // the -from-consul of the flagged gateway

	flagged   *gateway // has -from-consul. Its /v1/kv/ defines what clients see, unless the key is pinned
	unflagged *gateway // has no flag, as during a rolling restart
	aNode     *gateway
	remote    *gateway // belongs to another datacenter, for which this one is dc2

	played      []string // the names of the steps so far
	moments     []moment // the times after each step, and after each write between two steps
	lastValue   int      // the number of the last value that newValue has returned
	pins        []string // while there are some, clients see Consul's key through gateways of 0.13
	hadPin      bool     // a pin has ended
	hadDisaster bool
	lockStore   string // the store that has the lock of the session first; empty before it has acquired the key
}

// The stores, as /folders names them.
const (
	consulStore = "consul"
	ringkvStore = "ringkv"
)

// A moment is a past time, with what clients saw and operators saved then.
type moment struct {
	time      time.Time
	steps     int    // how many steps had been played
	lastValue int    // values with higher numbers were written later
	value     string // of app/k: a value, noValue or refused
	inConsul  string // what Consul itself had, which may be an old copy
	export    string // the lines of /export; empty if it had none, or refused
	pins      []string

	restoreConsul func() // restores a snapshot of Consul
}

// A scenarioStep is something that an operator does, or that happens to the cluster.
type scenarioStep struct {
	name       string
	isPossible func(*scenario, keyState) bool
	// play reports whether the step has happened, or was refused.
	play func(*scenario) bool
}

// ownerChanges are the steps by which an operator gives app/k to the other store.
var ownerChanges = append([]scenarioStep{pinStep("app/k"), pinStep("app/"), pinStep("*/k")}, unpinAndMoves...)

var unpinAndMoves = []scenarioStep{
	{"unpin", func(sc *scenario, _ keyState) bool { return len(sc.pins) > 0 }, func(sc *scenario) bool {
		sc.hadPin, sc.pins = true, nil
		sc.flagged.ok(endPins)
		return true
	}},
	{"adopt",
		func(sc *scenario, s keyState) bool { return isInConsul(s) && len(sc.pins) == 0 },
		func(sc *scenario) bool { return sc.moveWithCopy(ringkvStore) }},
	{"adopt -no-copy",
		func(sc *scenario, s keyState) bool { return isInConsul(s) || s.folder == folderUnknown },
		func(sc *scenario) bool {
			c := sc.flagged.send(adoptApp + "&no-copy")
			if c.Code != http.StatusOK && c.Code != http.StatusConflict {
				sc.t.Errorf("%s: %s = %d %s", sc, c.line, c.Code, c.Body)
			}
			return c.Code == http.StatusOK
		}},
	{"release",
		func(sc *scenario, s keyState) bool { return s.folder == folderAdopted && len(sc.pins) == 0 },
		func(sc *scenario) bool { return sc.moveWithCopy(consulStore) }},
}

// disasters are the steps by which a store loses data. A sequence has at most one.
var disasters = slices.Concat(lossesOfNodes, restoresOfConsul)

var lossesOfNodes = []scenarioStep{
	disasterStep("lose all nodes", 0, func(sc *scenario) (alsoRight string) {
		sc.loseAllNodes()
		return noValue
	}),
	disasterStep("lose all nodes and restore a backup", 0, func(sc *scenario) (alsoRight string) {
		backup, restoreOwners := sc.now(), sc.restoreOwners()
		sc.loseAllNodes()
		sc.flagged.ok(restoreOwners)
		if backup.export != "" {
			sc.flagged.ok("POST /import?skip-consul&" + backup.origin() + " " + backup.export)
		}
		return backup.value
	}),
}

var restoresOfConsul = []scenarioStep{
	disasterStep("restore Consul to before the last step", 1, func(sc *scenario) (alsoRight string) {
		return sc.restoreConsulTo(len(sc.played) - 1)
	}),
	disasterStep("restore Consul to before the last two steps", 2, func(sc *scenario) (alsoRight string) {
		return sc.restoreConsulTo(len(sc.played) - 2)
	}),
}

func pinStep(entry string) scenarioStep {
	return scenarioStep{"pin " + entry, func(sc *scenario, _ keyState) bool { return len(sc.pins) == 0 },
		func(sc *scenario) bool {
			sc.pins = []string{entry}
			sc.pin(entry)
			return true
		}}
}

func isInConsul(s keyState) bool {
	return s.folder == folderInConsul || s.folder == folderReleased
}

// disasterStep returns a step that needs some steps before it. Afterwards clients must be refused, or see the same value
// as before, or the one that strike returns. Any other value is an old copy.
func disasterStep(name string, stepsBefore int, strike func(*scenario) (alsoRight string)) scenarioStep {
	return scenarioStep{name,
		func(sc *scenario, _ keyState) bool { return !sc.hadDisaster && len(sc.played) >= stepsBefore },
		func(sc *scenario) bool {
			sc.hadDisaster = true
			right := []string{refused, sc.visible(), strike(sc)}
			if got := sc.visible(); !slices.Contains(right, got) {
				sc.t.Errorf("%s, %s: clients see %s, want one of %q", sc, name, got, right)
			}
			time.Sleep(11 * time.Second) // within 10 s, nodes repair the table copy in Consul, by which ?dc= goes
			return true
		}}
}

// explore plays every possible sequence of up to limit steps, each in a new world, and calls visit at its end. It does
// so without -from-consul and with it. A sequence that leaves the owner unknown gets one more step, which may repair that.
func explore(t *testing.T, steps []scenarioStep, limit int, visit func(*scenario)) {
	var extend func(fromConsul string, sequence []scenarioStep)
	extend = func(fromConsul string, sequence []scenarioStep) {
		var next []scenarioStep
		inWorld(t, func(w *world) {
			sc := newScenario(w, fromConsul)
			for _, step := range sequence {
				if !sc.play(step) {
					return
				}
			}
			state := sc.state()
			hasRoom := len(sequence) < limit || (len(sequence) == limit && state.folder == folderUnknown)
			for _, step := range steps {
				if hasRoom && step.isPossible(sc, state) {
					next = append(next, step)
				}
			}
			visit(sc)
		})
		for _, step := range next {
			extend(fromConsul, append(slices.Clip(sequence), step))
		}
	}
	extend("", nil)
	extend("app/", nil)
}

func newScenario(w *world, fromConsul string) *scenario {
	sc := &scenario{world: w, fromConsul: fromConsul}
	sc.startPrograms()
	sc.flagged.ok("PUT /v1/kv/web/k stays") // so that a list of all keys isn't empty without app/k
	sc.writeAndRecord()
	return sc
}

func (sc *scenario) String() string {
	return fmt.Sprintf("-from-consul=%s [%s]", sc.fromConsul, strings.Join(sc.played, ", "))
}

// startPrograms starts the programs without flags first, so that they have to learn the owners from the cluster.
func (sc *scenario) startPrograms() {
	sc.aNode = sc.node()
	sc.unflagged = sc.lazyGateway("")
	sc.unflagged.others, sc.unflagged.local = []string{"flagged"}, true
	sc.unflagged.follow()
	sc.flagged = sc.gateway(sc.fromConsul)
	sc.flagged.local = true
}

// serves reports whether requests for app/k are sent to a kind of program. Another datacenter can't tell a folder that
// has always been ringkv's from one of a datacenter without ringkv, so there it takes a redirect by -datacenters.
func (sc *scenario) serves(to recipient) bool { return to != remoteGateway || sc.fromConsul != "" }

// startRemote starts the gateway of another datacenter. Its flags must leave app/k to Consul, which passes ?dc= on.
func (sc *scenario) startRemote(fromConsul string) {
	other := sc.afterLoss()
	other.consul = newFakeConsul()
	other.consul.far = sc.consul
	sc.remote = other.lazyGateway(fromConsul)
	sc.remote.local = true
}

func (sc *scenario) loseAllNodes() {
	for _, program := range []*gateway{sc.flagged, sc.unflagged, sc.aNode} {
		program.stop()
	}
	time.Sleep(30 * time.Second) // the history of a new cluster begins a margin for clock skew before its start
	sc.world = sc.afterLoss()
	sc.startPrograms()
}

// restoreConsulTo restores the last snapshot from the time after some steps, and returns the value that this may bring
// back: the one that clients saw then, or Consul's own for a key that is pinned now.
func (sc *scenario) restoreConsulTo(steps int) (value string) {
	var then moment
	for _, m := range sc.moments {
		if m.steps == steps {
			then = m
		}
	}
	then.restoreConsul()
	if len(sc.pins) > 0 {
		return then.inConsul
	}
	return then.value
}

// moveWithCopy adopts or releases app/, which must not change what clients see. Only a lock may make it fail.
func (sc *scenario) moveWithCopy(to string) bool {
	before := sc.visible()
	c := sc.flagged.send("POST /folders?folder=app/&replace&to=" + to)
	isRefusedForLock := c.Code == http.StatusConflict && sc.lockStore != ""
	if after := sc.visible(); after != before || (c.Code != http.StatusOK && !isRefusedForLock) {
		sc.t.Errorf("%s: %s = %d %s. Clients saw %s before, and see %s", sc, c.line, c.Code, c.Body, before, after)
	}
	if c.Code == http.StatusOK && sc.lockStore != "" {
		sc.lockStore = to
	}
	return c.Code == http.StatusOK
}

// play plays a step and then writes a new value, so that the old copy in the other store differs from it.
func (sc *scenario) play(step scenarioStep) bool {
	if !step.play(sc) {
		return false
	}
	sc.played = append(sc.played, step.name)
	sc.record()
	sc.writeAndRecord()
	return true
}

// writeInConsul writes app/k as a gateway of 0.13 does under a pin. A lock keeps its holder.
func (sc *scenario) writeInConsul(value string) {
	sc.consul.mu.Lock()
	pair := sc.consul.pairs["app/k"]
	sc.consul.mu.Unlock()
	pair.Key, pair.Value = "app/k", []byte(value)
	sc.consul.put(pair)
}

func (sc *scenario) writeAndRecord() {
	if value := sc.newValue(); len(sc.pins) > 0 {
		sc.writeInConsul(value)
	} else if sc.servedOrRefused("PUT /v1/kv/app/k "+value).Code == http.StatusOK {
		sc.flagged.wantValue("app/k", value)
	}
	sc.record()
}

// record adds a moment that is some seconds away from all changes.
func (sc *scenario) record() {
	time.Sleep(2 * time.Second)
	m := moment{time: time.Now().UTC(), steps: len(sc.played), lastValue: sc.lastValue, value: sc.visible(),
		pins: sc.pins, restoreConsul: sc.consul.snapshot()}
	m.inConsul = sc.valueInConsul()
	if export := sc.servedOrRefused("GET /export?prefix=app/"); export.Code == http.StatusOK {
		m.export = export.Body.String()
	}
	if shadowed := sc.nodes.Held("app/k"); len(sc.pins) > 0 && shadowed.Exists() { // a backup of 0.13 has it
		m.export = string(keyfile.AppendLine(nil, shadowed))
	}
	sc.moments = append(sc.moments, m)
	time.Sleep(2 * time.Second)
}

// now returns the last moment. It has the present value until the first write of sendAllRequests.
func (sc *scenario) now() moment { return sc.moments[len(sc.moments)-1] }

// origin returns the parameters by which ringkv restore describes a backup of that moment.
func (m moment) origin() string {
	return url.Values{"made": {m.time.Format(time.RFC3339Nano)}, "was-shadowed": m.pins}.Encode()
}

// newValue returns a value that was never written before.
func (sc *scenario) newValue() string {
	sc.lastValue++
	return numberedValue(sc.lastValue)
}

func numberedValue(number int) string { return fmt.Sprintf("val%03d", number) }

// visible returns what clients see of app/k.
func (sc *scenario) visible() string {
	if len(sc.pins) > 0 {
		return sc.valueInConsul()
	}
	return shownBy(sc.servedOrRefused("GET /v1/kv/app/k?raw"))
}

func (sc *scenario) valueInConsul() string {
	sc.consul.mu.Lock()
	defer sc.consul.mu.Unlock()
	return cmp.Or(string(sc.consul.pairs["app/k"].Value), noValue)
}

// servedOrRefused sends a request to the flagged gateway, and reports an error other than a refusal.
func (sc *scenario) servedOrRefused(line string) *call {
	c := sc.flagged.send(line)
	if hasFailed(c) {
		sc.t.Errorf("%s: %s = %d %s", sc, line, c.Code, c.Body)
	}
	return c
}

// send returns the response to a request, whatever its status.
func (g *gateway) send(line string) *call {
	c := g.start(line)
	<-c.done
	return c
}

// A keyState is a class of the states in which a sequence can end.
type keyState struct {
	folder string // who owns app/
	pin    string
}

const (
	folderInRingkv = "always in ringkv"
	folderInConsul = "still in Consul"
	folderAdopted  = "adopted"
	folderReleased = "released"
	folderUnknown  = "of unknown owner"
)

func (s keyState) String() string { return "app/ is " + s.folder + ", " + s.pin }

func (sc *scenario) state() keyState {
	state := keyState{folder: folderInRingkv, pin: "no pin"}
	if len(sc.pins) > 0 {
		state.pin = "pin " + sc.pins[0]
	} else if sc.hadPin {
		state.pin = "former pin"
	}
	if sc.fromConsul == "" {
		return state
	}
	var table struct {
		Folders map[string]struct {
			In   string
			Turn int
		}
	}
	sc.flagged.ok("GET /folders").decode(&table)
	switch entry := table.Folders["app/"]; {
	case entry.In == "unknown":
		state.folder = folderUnknown
	case entry.In == ringkvStore:
		state.folder = folderAdopted
	case entry.Turn > 0:
		state.folder = folderReleased
	default:
		state.folder = folderInConsul
	}
	return state
}
