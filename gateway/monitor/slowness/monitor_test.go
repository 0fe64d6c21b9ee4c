package slowness

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

var seeds = flag.Uint64("seeds", 1, "how many random `runs` TestWhoIsNamed has of each fault")

const ms = time.Millisecond

// A state is how a program and its machine are in one second.
type state struct {
	commit, stall, lookup time.Duration
	wait, distance        time.Duration
	loss                  float64 // the share of its round trips that are late
	slowReads, copying    bool
	cutOff, paused        bool
	crashed, stopped      bool // stopped is a graceful shutdown
	old                   bool // its pongs have no vitals
}

func (s state) isAway() bool { return s.cutOff || s.paused || s.crashed || s.stopped }

// A fault changes the state of a program, so many seconds after it has begun.
type fault func(id string, second int, s *state)

// at returns a fault of some programs, in the first seconds of each period.
func at(ids string, seconds, period int, change func(*state)) fault {
	return func(id string, second int, s *state) {
		if strings.Contains(ids, id) && second%period < seconds {
			change(s)
		}
	}
}

func always(ids string, change func(*state)) fault { return at(ids, 1, 1, change) }

func both(a, b fault) fault {
	return func(id string, second int, s *state) { a(id, second, s); b(id, second, s) }
}

// inTurn has a fault go from one node to the next, for 5 of each 6 seconds.
func inTurn(change func(*state)) fault {
	return func(id string, second int, s *state) {
		if id == fmt.Sprint("n", 1+second/6) && second%6 < 5 {
			change(s)
		}
	}
}

const all = "n1 n2 n3 g1 g2"

// A world has the Monitors of three nodes and two gateways.
type world struct {
	random   *rand.Rand
	states   map[string]state
	monitors map[string]*Monitor
	away     map[[2]string]bool // by observer and node
	log      strings.Builder
}

func (w *world) start(id string) {
	opt := Options{Kind: Gateway, ID: id, Log: slog.New(slog.NewTextHandler(&w.log, nil)).With("at", id),
		Lag: func() time.Duration { return 0 }, Lookup: func() time.Duration { return w.states[id].lookup },
		Observe: func(every time.Duration, note []byte) map[string]wire.Observation { return w.observe(id, every, note) }}
	if id[0] == 'n' {
		opt.Kind, opt.Disk = Node, func() (time.Duration, bool) { return w.states[id].commit, w.states[id].copying }
	}
	w.monitors[id] = New(opt)
}

func (w *world) observe(from string, every time.Duration, note []byte) map[string]wire.Observation {
	observed, own := map[string]wire.Observation{}, w.states[from]
	for _, id := range []string{"n1", "n2", "n3"} {
		if id == from {
			continue
		}
		s, link := w.states[id], [2]string{from, id}
		o, away := wire.Observation{Distance: max(s.distance, own.distance)}, s.isAway() || own.cutOff
		o.Outage, w.away[link] = away && !w.away[link] && !s.stopped, away
		if !away {
			punctual := (1 - s.loss) * (1 - own.loss) * (1 - max(s.stall-50*ms, 0).Seconds()) // a shorter stall makes no ping late
			o.LatePing = w.random.Float64() > math.Pow(punctual, 1/every.Seconds())
			o.LateRequest = from[0] == 'g' && (o.LatePing || s.slowReads || s.commit > 50*ms)
			if o.Note = w.monitors[id].Note(note); s.old {
				o.Note = []byte{}
			}
		}
		observed[id] = o
	}
	return observed
}

// pass lets a second pass, and returns what the status of g1 names then.
func (w *world) pass(f fault, second int) (named []string) {
	time.Sleep(time.Second) // fake time
	before := w.states
	w.states = map[string]state{}
	for id := range strings.FieldsSeq(all) {
		s := state{commit: 2 * ms, lookup: 2 * ms, old: before[id].old}
		if f != nil {
			f(id, second, &s)
		}
		if w.states[id] = s; w.monitors[id] == nil || before[id].crashed || before[id].stopped {
			w.start(id)
		}
	}
	var findings []Finding
	for id := range strings.FieldsSeq(all) {
		s := w.states[id]
		if s.paused || s.crashed || s.stopped || s.old {
			continue
		}
		w.monitors[id].step(time.Now(), time.Second, cpuSample{s.stall + s.wait, s.stall, before[id].paused})
		if id != "g2" && !s.cutOff {
			findings = append(findings, w.monitors[id].Findings()...)
		}
	}
	for _, f := range Merge(findings) {
		named = append(named, f.Name+" "+string(f.Cause))
	}
	return named
}

func TestWhoIsNamed(t *testing.T) {
	tier.CI(t)
	disk := func(d time.Duration) func(*state) { return func(s *state) { s.commit = d } }
	loses := func(share float64) func(*state) { return func(s *state) { s.loss = share } }
	starves := func(s *state) { s.stall, s.commit, s.lookup = 750*ms, 180*ms, 400*ms }
	cutOff, pauses := func(s *state) { s.cutOff = true }, func(s *state) { s.paused = true }
	crashes := func(s *state) { s.crashed = true }
	stallsConsul := func(s *state) { s.lookup = 3 * time.Second }
	const once = 1000
	for _, tt := range []struct {
		name  string
		fault fault
		want  []string
	}{
		{"a slow disk", always("n2", disk(100*ms)), []string{"n2 disk"}},
		{"a disk that stalls again and again", at("n2", 3, 6, disk(2*time.Second)), []string{"n2 disk"}},
		{"a slow disk beside a stopped node", both(always("n2", disk(100*ms)), always("n3", crashes)), []string{"n2 disk"}},
		{"two slow disks", always("n1 n2", disk(100*ms)), []string{"n1 disk", "n2 disk"}},
		{"all disks stall", always(all, disk(time.Second)), []string{"n1 disk", "n2 disk", "n3 disk"}},
		{"a slow disk in a rebalance", always("n2", func(s *state) { s.commit, s.copying = 300*ms, true }), []string{"n2 disk"}},
		{"a slow disk on a saturated machine", both(always(all, func(s *state) { s.wait = 250 * ms }), always("n2", disk(300*ms))),
			[]string{"n2 disk"}},
		{"slow reads", always("n2", func(s *state) { s.slowReads = true }), []string{"n2 unknown"}},
		{"a slow disk of an old node", both(always("n2", disk(100*ms)), always("n2", func(s *state) { s.old = true })),
			[]string{"n2 unknown"}},
		{"a starved node", always("n2", starves), []string{"n2 cpu"}},
		{"a starved old node", both(always("n2", starves), always("n2", func(s *state) { s.old = true })), []string{"n2 unknown"}},
		{"a node that is paused again and again", at("n2", 3, 9, pauses), []string{"n2 cpu"}},
		{"a lossy link", always("n2", loses(0.19)), []string{"n2 network"}},
		{"a lossy link, also to Consul", always("n2", func(s *state) { s.loss, s.lookup = 0.5, 400*ms }), []string{"n2 network"}},
		{"a longer route", always("n2", loses(1)), []string{"n2 network"}},
		{"a flapping link", at("n2", 3, 9, cutOff), []string{"n2 network"}},
		{"a crash loop", at("n2", 3, 9, crashes), []string{"n2 restarts"}},
		{"a starved gateway", always("g2", starves), []string{"g2 cpu"}},
		{"a gateway that is paused again and again", at("g2", 3, 9, pauses), []string{"g2 cpu"}},
		{"a gateway's lossy link", always("g2", loses(1)), []string{"g2 network"}},
		{"a gateway's flapping link", at("g2", 3, 9, cutOff), []string{"g2 network"}},
		{"a slow Consul", always(all, func(s *state) { s.lookup = 600 * ms }), []string{"consul unknown"}},
		{"a Consul that stalls again and again", at(all, 2, 8, stallsConsul), []string{"consul unknown"}},
		{"a flapping link, also to Consul", both(at("n2", 3, 9, cutOff), at("n2", 2, 9, stallsConsul)), []string{"n2 network"}},
		{"a Consul that is slow for one gateway", always("g2", func(s *state) { s.lookup = 600 * ms }), []string{"consul unknown"}},

		{"a far zone", always("n3 g2", func(s *state) { s.distance, s.lookup = 150*ms, 450*ms }), nil},
		{"a backup", always(all, func(s *state) { s.commit, s.slowReads = 80*ms, true }), nil},
		{"a rebalance", always("n3", func(s *state) { s.commit, s.stall, s.copying = 120*ms, 30*ms, true }), nil},
		{"a rolling restart", inTurn(func(s *state) { s.stopped = true }), nil},
		{"a rolling reset of the machines", inTurn(crashes), nil},
		{"a saturated machine", always(all, func(s *state) { s.commit, s.stall, s.loss, s.slowReads = 200*ms, 400*ms, 0.3, true }), nil},
		{"a saturated machine, whose gateways are busiest", both(always(all, func(s *state) { s.wait = 100 * ms }),
			always("g1 g2", func(s *state) { s.stall, s.loss = 350*ms, 1 })), nil},
		{"a saturated machine, on which one node's commits wait for the CPU", both(always(all, func(s *state) { s.wait = 250 * ms }),
			always("n2", disk(120*ms))), nil},
		{"a machine that pauses all programs", at(all, 3, 9, pauses), nil},
		{"a slightly slower disk", always("n2", disk(30*ms)), nil},
		{"one stall of a disk", at("n2", 4, once, disk(2*time.Second)), nil},
		{"one long pause", at("n2", 30, once, pauses), nil},
		{"one long outage", at("n2", 30, once, cutOff), nil},
		{"a node that stays down", always("n2", crashes), nil},
		{"an election in Consul", at(all, 4, once, stallsConsul), nil},
		{"two elections in Consul", at(all, 2, 30, stallsConsul), nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for seed := range *seeds {
				synctest.Test(t, func(t *testing.T) { play(t, seed, tt.fault, tt.want) })
			}
		})
	}
}

// play has a fault last for a minute. The status has to name want from the 20th second on, never another component, and
// none a minute after the fault.
func play(t *testing.T, seed uint64, f fault, want []string) {
	w := &world{random: rand.New(rand.NewPCG(seed, 0)), monitors: map[string]*Monitor{}, away: map[[2]string]bool{}}
	const begins, ends = 5, 65
	for second := range ends + 60 {
		current := f
		if second < begins || second >= ends {
			current = nil
		}
		named := w.pass(current, second-begins)
		isWrong := slices.ContainsFunc(named, func(n string) bool { return !slices.Contains(want, n) })
		isMissing := second >= begins+19 && second < ends && !slices.Equal(named, want)
		if isWrong || isMissing || (second == ends+59 && len(named) > 0) {
			t.Fatalf("seed %d: after %d s, the status names %q. The fault is %q.\n%s", seed, second+1-begins, named, want, &w.log)
		}
	}
	log := w.log.String()
	began, ended := strings.Count(log, `"component is slow"`), strings.Count(log, `"component is no longer slow"`)
	if began != ended || began < len(want) || began > len(want)*len(w.monitors) {
		t.Errorf("seed %d: %d beginnings and %d ends were logged:\n%s", seed, began, ended, log)
	}
}

// A ping is another program's text.
func TestANodeRelaysFewFindingsAndOnlyForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Options{Kind: Node, ID: "n1", Lag: func() time.Duration { return 0 },
			Observe: func(time.Duration, []byte) map[string]wire.Observation { return nil }})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = m.Run(ctx) }() // it returns nil, and the bubble waits for it
		for _, ping := range []string{"", "{", "null", `{"kind":"gateway"}`, `{"kind":"node","name":"n2","seen_by":["g"]}`} {
			if m.Note([]byte(ping)); len(m.Findings()) > 0 {
				t.Fatalf("%s is relayed", ping)
			}
		}
		for i := range 100 {
			m.Note(fmt.Appendf(nil, `{"kind":"gateway","name":"g%d","cause":"cpu","seen_by":["g%[1]d"]}`, i))
		}
		if got := len(m.Findings()); got != maxRelayed {
			t.Errorf("%d findings are relayed, want %d", got, maxRelayed)
		}
		time.Sleep(relayTTL / 2) // fake time
		m.Note([]byte(`{"kind":"gateway","name":"g0","cause":"cpu","seen_by":["g0"]}`))
		time.Sleep(relayTTL/2 + 2*time.Second) // fake time
		if got := describe(m.Findings()); got != "g0 cpu" {
			t.Errorf("only g0 has repeated its finding, and %q is relayed", got)
		}
		time.Sleep(relayTTL / 2) // fake time
		if got := m.Findings(); len(got) > 0 {
			t.Errorf("the gateways have stopped saying so, and %v is still relayed", got)
		}
	})
}

func TestOnlyLongWaitsCountAsStallsAndPauses(t *testing.T) {
	var s cpuSample
	s.add(10 * ms)
	s.add(40 * ms)
	if want := (cpuSample{wait: 50 * ms, stall: 40 * ms}); s != want {
		t.Errorf("the sample is %+v, want %+v", s, want)
	}
	s.add(time.Second)
	s.add(0)
	if !s.paused {
		t.Error("a punctual timer has erased the pause before it")
	}
}

func TestWhatAMonitorGathers(t *testing.T) {
	late := wire.Observation{LatePing: true, Note: []byte("{}")}
	observed := map[string]wire.Observation{"n2": late, "down": {}, "removed": {}}
	copying := false
	m := New(Options{Kind: Node, ID: "n1", Log: slog.New(slog.DiscardHandler), Lag: func() time.Duration { return 70 * ms },
		Disk:    func() (time.Duration, bool) { return 0, copying },
		Observe: func(time.Duration, []byte) map[string]wire.Observation { return observed }})
	now := time.Now()
	for range lasting {
		now = now.Add(2 * time.Second)
		m.step(now, 2*time.Second, cpuSample{wait: 600 * ms, stall: 400 * ms})
	}
	delete(observed, "removed")
	copying = true
	f := m.gather(now)
	// Waits count per second, the node that is down has no typical link, and a rebalance counts from its first second.
	want := vitals{Wait: 300 * ms, Stall: 200 * ms, Late: lasting + 1, Copying: true, Uptime: f.vitals.Uptime}
	if f.vitals != want || f.transit != 70*ms || len(m.links) != len(observed) {
		t.Errorf("the vitals are %+v, want %+v. The transit takes %v, and %d links are kept", f.vitals, want, f.transit,
			len(m.links))
	}
}

func TestWhichCauseAFindingHas(t *testing.T) {
	for _, tt := range []struct {
		judged []Cause // in each second; "" for none
		want   string
	}{
		{[]Cause{Disk, Disk, "", Disk, Disk}, ""},
		{[]Cause{Disk, Disk, Disk, CPU, CPU, CPU}, "n2 cpu"},
		{[]Cause{CPU, CPU, CPU, Disk, Disk, Disk}, "n2 cpu"},
	} {
		m, now := New(Options{Log: slog.New(slog.DiscardHandler)}), time.Now()
		for _, cause := range tt.judged {
			var judged []Finding
			if cause != "" {
				judged = []Finding{{Kind: Node, Name: "n2", Cause: cause}}
			}
			now = now.Add(time.Second)
			m.update(now, judged)
		}
		if got := describe(m.Findings()); got != tt.want {
			t.Errorf("after %q, the findings are %q, want %q", tt.judged, got, tt.want)
		}
	}
	cpu, network := Finding{Kind: Node, Name: "n2", Cause: CPU}, Finding{Kind: Node, Name: "n2", Cause: Network}
	if got := describe(Merge([]Finding{network, cpu, network})); got != "n2 cpu" {
		t.Errorf("the merged findings are %q, want the cause that explains the other", got)
	}
}

// A ping carries one finding. Nodes drop one about a node, and the status gets a node's own findings directly.
func TestOnlyAGatewaysPingCarriesAFinding(t *testing.T) {
	for kind, want := range map[Kind]bool{Gateway: true, Node: false} {
		m := New(Options{Kind: kind, Log: slog.New(slog.DiscardHandler)})
		for range confirmations {
			m.update(time.Now(), []Finding{{Kind: Node, Name: "n2", Cause: Disk}, {Kind: Consul, Name: "consul", Cause: Unknown}})
		}
		if note := string(m.pingNote()); strings.Contains(note, `"kind":"consul"`) != want {
			t.Errorf("the ping of a %s carries %q", kind, note)
		}
	}
}
