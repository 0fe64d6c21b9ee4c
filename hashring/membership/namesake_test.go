package membership

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
)

// A sharing is a way in which two installations use one Consul.
type sharing struct {
	oneAgent bool // a registration overwrites the other one of its ID
	reaches  bool // the two installations can connect to each other
	heedless bool // the namesake registers and deregisters without a look, as earlier releases do
}

// A contestedID is a Consul in which two disks want the ID a. The placement has the first one, and the node b.
type contestedID struct {
	sharing
	t       *testing.T
	doc     *placement.Document
	gateway *Source // of the first installation
	starts  int

	mu      sync.Mutex // guards the rest, and the fields of contenders
	index   uint64
	changed chan struct{}
	catalog map[string]Entry // by agent
	running map[string]placement.Member
}

// A contender is one of the two disks, and the process that runs on it.
type contender struct {
	disk   string
	source *Source // nil while no process runs
	self   placement.Member
	stop   func()
	err    error // what Run has returned
	memory memory
	holder string
}

func (c *contender) Holder() string         { return c.holder }
func (c *contender) NoteHolder(addr string) { c.holder = addr }

const firstDisk, secondDisk = "disk", "second"

func newContestedID(t *testing.T, s sharing) *contestedID {
	b := member("b")
	b.Disk = firstDisk
	w := &contestedID{sharing: s, t: t, doc: (&datacenter{t: t}).placement("a b"), index: 1, changed: make(chan struct{}),
		catalog: map[string]Entry{"b": {Member: b, beats: true}}, running: map[string]placement.Member{b.Addr: b}}
	w.gateway = w.newSource(firstDisk, quiet())
	var running sync.WaitGroup
	running.Go(func() { _ = w.gateway.Run(t.Context()) }) // a gateway ends only with its context
	t.Cleanup(running.Wait)
	return w
}

func (w *contestedID) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index++
	f()
	close(w.changed)
	w.changed = make(chan struct{})
}

// newSource returns a Source in the network of the installation with this disk.
func (w *contestedID) newSource(side string, o Options) *Source {
	nodes := func(ctx context.Context, q Question) (Registrations, uint64, error) {
		w.mu.Lock()
		index, changed := w.index, w.changed
		w.mu.Unlock()
		if q.Index == index {
			select {
			case <-changed:
			case <-ctx.Done():
			case <-time.After(q.Wait):
			}
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		return Registrations{Entries: slices.Collect(maps.Values(w.catalog))}, w.index, nil
	}
	probe := func(_ context.Context, m placement.Member) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if there, runs := w.running[m.Addr]; !runs || there.Disk != m.Disk || (there.Disk != side && !w.reaches) {
			return errDown
		}
		return nil
	}
	source, err := FromQueries(nodes, probe, func(ctx context.Context, q Question) ([]byte, uint64, error) {
		if q.Index != 0 {
			sleep(ctx, q.Wait)
		}
		text, err := w.doc.Encode()
		return text, 1, err
	}, o)
	if err != nil {
		w.t.Fatal(err)
	}
	return source
}

func (w *contestedID) agentOf(c *contender) string {
	if w.oneAgent {
		return "shared"
	}
	return c.disk
}

// start starts a process at a new address. It sends heartbeats once it may register.
func (w *contestedID) start(c *contender) {
	w.starts++
	self := member("a")
	self.Addr, self.Disk = fmt.Sprintf("%s:%d", c.disk, w.starts), c.disk
	o := quiet()
	o.Service, o.Replicas, o.ID, o.Disk, o.Addr, o.Memory, o.Holder = "test", 3, "a", c.disk, self.Addr, &c.memory, c
	o.Peers = &Peers{
		Roster: func(context.Context, placement.Member) (Roster, error) { return Roster{}, errDown },
		Rank:   func(context.Context, placement.Member) (uint64, error) { return 0, errDown },
	}
	source := w.newSource(c.disk, o)
	ctx, cancel := context.WithCancel(w.t.Context())
	var parts sync.WaitGroup
	w.change(func() { c.source, c.self, c.err, w.running[self.Addr] = source, self, nil, self })
	c.stop = func() { cancel(); parts.Wait() }
	w.t.Cleanup(c.stop)
	heedless := w.heedless && c.disk == secondDisk
	if !heedless {
		parts.Go(func() {
			err := source.Run(ctx)
			cancel()
			w.change(func() { c.err = err })
		})
	}
	parts.Go(func() {
		if !heedless {
			select {
			case <-source.Cleared():
			case <-ctx.Done():
			}
		}
		for ; ctx.Err() == nil; sleep(ctx, 5*time.Second) {
			w.change(func() {
				if w.catalog[w.agentOf(c)].Member != self {
					w.catalog[w.agentOf(c)] = Entry{Member: self, Created: w.index, beats: true}
				}
			})
		}
	})
}

// end ends the process. One that is killed leaves its registration, whose heartbeat is valid for a while.
func (w *contestedID) end(c *contender, killed bool) {
	c.stop()
	agent, addr := w.agentOf(c), c.self.Addr
	edit := func(f func(*Entry)) {
		if e := w.catalog[agent]; e.Addr == addr {
			f(&e)
			w.catalog[agent] = e
		}
	}
	w.change(func() {
		c.source = nil
		delete(w.running, addr)
		edit(func(e *Entry) { e.Failing = true })
		if !killed && (w.catalog[agent].Addr == addr || (w.heedless && c.disk == secondDisk)) {
			delete(w.catalog, agent)
		}
	})
	expiry := time.AfterFunc(15*time.Second, func() {
		w.change(func() { edit(func(e *Entry) { e.beats, e.expired, e.Ended = false, true, true }) })
	})
	w.t.Cleanup(func() { expiry.Stop() })
}

func (w *contestedID) wait(d time.Duration) {
	sleep(w.t.Context(), d)
	synctest.Wait()
}

// play carries out events such as "kill first", and checks the rules after each one.
func (w *contestedID) play(events []string) {
	first, second := &contender{disk: firstDisk, memory: memory{doc: w.doc}}, &contender{disk: secondDisk}
	haveMet := false // both have run at once, and could see that
	for i, event := range events {
		verb, who, _ := strings.Cut(event, " ")
		c := map[string]*contender{"first": first, "second": second}[who]
		switch verb {
		case "start":
			w.start(c)
		case "wait":
			w.wait(15 * time.Second)
		default:
			w.end(c, verb == "kill")
		}
		w.wait(3 * time.Second)
		fail := func(format string, args ...any) {
			w.t.Fatalf("%+v, after %q: %s", w.sharing, events[:i+1], fmt.Sprintf(format, args...))
		}
		if second.err != nil { // its supervisor starts it again
			if first.source == nil || !strings.Contains(second.err.Error(), "another node has the ID a") {
				fail("the namesake has ended with %v", second.err)
			}
			w.end(second, false)
			w.start(second)
			w.wait(3 * time.Second)
		}
		used := w.gateway.Members.Snapshot().Member("a")
		uses := func(c *contender) bool { return used != nil && used.Addr == c.self.Addr && !used.Silent }
		if first.source != nil && (!uses(first) || first.err != nil || first.source.Waits() != "") {
			fail("the gateway uses %+v; the holder says %q, and has ended with %v", used, first.source.Waits(), first.err)
		}
		haveMet = haveMet || (first.source != nil && second.source != nil)
		switch {
		case second.source == nil:
		case w.heedless || (w.reaches && !haveMet):
			if first.source == nil && w.reaches && !uses(second) {
				fail("the gateway uses %+v, and not the replacement", used)
			}
		case second.source.Rank() < unclearedRank:
			fail("the namesake may register")
		case !strings.Contains(second.source.Waits(), "another node has the ID a"):
			fail("the namesake says %q", second.source.Waits())
		}
	}
}

// ordersOfEvents returns all that can follow the events so far, until there are n.
func ordersOfEvents(sofar []string, firstRuns, secondRuns bool, n int) (orders [][]string) {
	if len(sofar) == n {
		return [][]string{sofar}
	}
	add := func(event string, first, second bool) {
		orders = append(orders, ordersOfEvents(append(slices.Clip(sofar), event), first, second, n)...)
	}
	verbs := map[bool][]string{false: {"start"}, true: {"stop", "kill"}}
	for _, verb := range verbs[firstRuns] {
		add(verb+" first", !firstRuns, secondRuns)
	}
	for _, verb := range verbs[secondRuns] {
		add(verb+" second", firstRuns, !secondRuns)
	}
	if len(sofar) > 0 && strings.HasPrefix(sofar[len(sofar)-1], "kill") { // its heartbeat expires
		add("wait", firstRuns, secondRuns)
	}
	return orders
}

func TestTheHolderKeepsItsIDInAllOrdersOfEvents(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	length := 5
	if !tier.IncludesCI() {
		length = 4
	}
	for bits := range 8 {
		s := sharing{oneAgent: bits&1 != 0, reaches: bits&2 != 0, heedless: bits&4 != 0}
		for _, events := range ordersOfEvents(nil, false, false, length) {
			if synctest.Test(t, func(t *testing.T) { newContestedID(t, s).play(events) }); t.Failed() {
				return
			}
		}
	}
}

// Consul calls a dead node passing for ever if its agent has lost its token.
func TestAReplacementOvercomesAStuckCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newContestedID(t, sharing{reaches: true})
		first, second := &contender{disk: firstDisk}, &contender{disk: secondDisk}
		w.start(first)
		w.wait(3 * time.Second)
		first.stop()
		w.change(func() { delete(w.running, first.self.Addr) })
		w.start(second)
		for range 10 {
			w.wait(time.Second)
			if used := w.gateway.Members.Snapshot().Member("a"); used.Disk != secondDisk || second.err != nil {
				t.Fatalf("the gateway uses %+v, and the replacement has ended with %v", used, second.err)
			}
		}
	})
}

func TestANamesakeOutOfReachOutlastsAStopOfTheWholeCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newContestedID(t, sharing{})
		first, second := &contender{disk: firstDisk}, &contender{disk: secondDisk}
		w.start(first)
		w.wait(time.Second)
		w.start(second)
		w.wait(provenAfter + 2*time.Second)
		w.end(first, false)
		w.change(func() { clear(w.catalog) })
		w.end(second, true)
		w.start(second)
		w.wait(5 * time.Second)
		if why := second.source.Waits(); !strings.Contains(why, "another node has the ID a") || second.memory.saved() != nil {
			t.Errorf("the namesake says %q, and remembers %+v", why, second.memory.saved())
		}
	})
}

func TestTwoInstallationsThatStartAtOnceAreNamed(t *testing.T) {
	n := newNodes(nil, nil, quiet().Log)
	one, other := Entry{Member: member("a")}, Entry{Member: member("a")}
	other.Addr, other.Disk = "other:5000", secondDisk
	n.take(Registrations{Entries: []Entry{one, other}})
	s := &Source{Members: &n.Latest, nodes: n, o: Options{Service: "test"}}
	if why := s.waitsForPlacement(); !strings.Contains(why, "two nodes have the ID a in the service test, at a:5000 and at other:5000") {
		t.Errorf("waitsForPlacement = %q", why)
	}
}
