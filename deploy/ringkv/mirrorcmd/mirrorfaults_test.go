package mirrorcmd

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

var (
	mirrorSeeds = flag.Uint64("mirror-seeds", 0, "how `many` seeds TestAMirrorUnderRandomFaults runs; 0 for a few")
	mirrorFrom  = flag.Uint64("mirror-from", 0, "the first `seed` of TestAMirrorUnderRandomFaults")
)

// Clients write the source in all ways, while its nodes, the gateways of both clusters, two mirrors and the links between
// them fail. Each step of a mirror is checked against a mirrorModel. A seed decides the faults, but not the order of
// goroutines.
func TestAMirrorUnderRandomFaults(t *testing.T) {
	seeds, rounds := cmp.Or(*mirrorSeeds, 3), 30
	isThorough := tier.UnderRace(false, tier.IncludesVerify())
	if *mirrorSeeds == 0 && !isThorough {
		seeds, rounds = 1, 15
	}
	for i := range seeds {
		seed := *mirrorFrom + i
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withMirrorWorld(t, seed%3 != 2, func(w *mirrorWorld) { w.playFaults(seed, rounds) })
		})
	}
}

const (
	// staticKeys are never deleted, so that the clients' deletions are no mass deletion.
	staticKeys = 24
	// antiEntropyTime is enough for the nodes to spread a write that only one of them has.
	antiEntropyTime = 70 * time.Second
)

// A mirrorWorld is a source of three nodes and two gateways, its clients, and a target whose steps are checked.
type mirrorWorld struct {
	*clitest.Regions
	model *mirrorModel

	links         []*clitest.Link // to the source's gateways
	gateways      []gatewayClient
	behind, ahead skewedClient
	lone          skewedClient // see writeToOneNode

	checking chan struct{} // held during a check. A mutex would stop fake time
	services []*clitest.Service
	deadNode string
	args     []string // of each mirror, behind -from
}

func withMirrorWorld(t *testing.T, hasHistory bool, body func(*mirrorWorld)) {
	source := inprocess.Options{Gateways: 2}
	if !hasHistory {
		source.NodeArgs = []string{"-history", "0"}
	}
	clitest.WithRegionsOf(t, source, clitest.OneNode, func(t *testing.T, r *clitest.Regions) {
		second := r.Source.Cluster
		second.Addr = second.Address(t, "g2")
		w := &mirrorWorld{Regions: r, model: newMirrorModel(t), args: []string{"app/"}, checking: make(chan struct{}, 1),
			links:    []*clitest.Link{r.Source.Link, clitest.NewLink(r.Target.Cluster, 9002, second)},
			gateways: []gatewayClient{{second.Client, r.Source.Addr}, {second.Client, second.Addr}},
			behind:   skewedClient{second.SkewedCoordinator(t, "s1", -modelSkew)},
			ahead:    skewedClient{second.SkewedCoordinator(t, "s2", modelSkew)},
			lone:     skewedClient{second.SkewedCoordinator(t, "s3", 0)}}
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("the mirrors have said:\n%s", r.Target.Hints())
			}
		})
		r.Target.SetInterceptor(w.checkingSteps(nil))
		for i := range staticKeys {
			w.model.put(w.gateways[0], fmt.Sprint("app/static", i), w.model.newValue())
		}
		time.Sleep(30 * time.Second) // otherwise history wouldn't reach back far enough for the first catch-ups
		body(w)
	})
}

// checkingSteps returns an interceptor that checks the copy after each step, and then passes the response to outer, if any.
func (w *mirrorWorld) checkingSteps(outer clitest.Interceptor) clitest.Interceptor {
	return func(rw http.ResponseWriter, r *http.Request, gateway http.Handler) {
		checked := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			gateway.ServeHTTP(rw, r)
			if r.Method == http.MethodPost {
				w.check()
			}
		})
		if outer == nil {
			checked(rw, r)
		} else {
			outer(rw, r, checked)
		}
	}
}

func (w *mirrorWorld) check() {
	w.checking <- struct{}{}
	defer func() { <-w.checking }()
	if at, copied, ok := readCopy(w.Target); ok && !w.T.Failed() {
		if err := w.model.checkCopy(at, copied); err != nil {
			w.T.Errorf("%s: %v", time.Now().Format(time.StampMicro), err)
		}
	}
}

func (w *mirrorWorld) note(format string, args ...any) {
	w.T.Helper()
	w.T.Log(time.Now().Format(time.StampMilli), fmt.Sprintf(format, args...))
}

// addMirror starts a mirror that reads from one of the source's gateways.
func (w *mirrorWorld) addMirror(gateway int) {
	w.services = append(w.services, w.mirrorFrom(gateway))
}

func (w *mirrorWorld) mirrorFrom(gateway int) *clitest.Service {
	return w.StartMirror(append([]string{"-from", w.links[gateway].URL}, w.args...)...)
}

// addPadding makes a scan take three pages, each with keys of the model. The mirrors exclude the other keys, which keeps the
// check of each step quick.
func (w *mirrorWorld) addPadding() {
	for _, prefix := range []string{"group1/2-pad/", "static1-pad/"} {
		w.Source.Store(inprocess.NumberedKeys("app/"+prefix, 1000, "v"))
		w.args = append([]string{"-exclude", prefix}, w.args...)
	}
}

func isPadding(key string, _ record.Record) bool { return strings.Contains(key, "-pad/") }

// killMirrors fails the test if a mirror has stopped by itself.
func (w *mirrorWorld) killMirrors() {
	w.T.Helper()
	for _, s := range w.services {
		s.Stop()
	}
	w.services = nil
}

// setNodeLinks cuts or heals the links between one node of the source and some machines.
func (w *mirrorWorld) setNodeLinks(set func(t testing.TB, from, to string), node string, machines ...string) {
	for _, m := range machines {
		if m != node {
			set(w.T, m, node)
			set(w.T, node, m)
		}
	}
}

// writeToOneNode makes writes that reach only one replica, so that their outcome is unknown.
func (w *mirrorWorld) writeToOneNode(node string, keys ...string) {
	for _, other := range w.Source.Nodes() {
		w.Source.Heal(w.T, "s3", other)
	}
	time.Sleep(time.Second)
	w.lone.get("app/none") // a write is sent only while a quorum seems to be connected
	for _, other := range w.Source.Nodes() {
		if other != node {
			w.Source.Hold(w.T, "s3", other)
		}
	}
	var writing sync.WaitGroup
	for _, key := range keys {
		writing.Go(func() { w.model.put(w.lone, key, w.model.newValue()) })
	}
	writing.Wait()
	for _, other := range w.Source.Nodes() {
		w.Source.Cut(w.T, "s3", other) // drops what was held
	}
}

// delayWrites makes writes whose packets stay on their way to the nodes, so that their outcome is unknown. After release, the
// source's clients read what has become of them.
func (w *mirrorWorld) delayWrites(keys ...string) (release func()) {
	setLinks := func(set func(t testing.TB, from, to string)) {
		for _, node := range w.Source.Nodes() {
			set(w.T, "s3", node)
		}
	}
	setLinks(w.Source.Heal)
	time.Sleep(time.Second)
	w.lone.get("app/none")
	setLinks(w.Source.Hold)
	var writing sync.WaitGroup
	for _, key := range keys {
		writing.Go(func() { w.model.put(w.lone, key, w.model.newValue()) })
	}
	writing.Wait()
	return func() {
		setLinks(w.Source.Heal)
		time.Sleep(time.Second)
		for _, key := range keys {
			w.model.get(w.gateways[0], key)
		}
	}
}

// startClients begins a burst of writes. Most keys are written seldom, since a later write would hide a lost one.
func (w *mirrorWorld) startClients(clients *sync.WaitGroup, random *rand.Rand) {
	m := w.model
	for _, c := range []modelClient{w.gateways[0], w.gateways[1], w.behind, w.ahead} {
		random := rand.New(rand.NewPCG(random.Uint64(), 0))
		clients.Go(func() {
			m.compareAndSwap(c, "app/contended")
			for range 3 {
				gateway := w.gateways[random.IntN(2)]
				switch random.IntN(8) {
				case 0, 1:
					m.put(c, fmt.Sprint("app/static", random.IntN(staticKeys)), m.newValue())
				case 2:
					m.put(c, fmt.Sprint("app/transient", random.IntN(4)), m.newValue())
				case 3:
					m.put(c, fmt.Sprint("app/transient", random.IntN(4)), "")
				case 4:
					m.putWithTTL(gateway, fmt.Sprint("app/ttl", random.IntN(3)), time.Duration(10+random.IntN(50))*time.Second)
				case 5:
					m.get(c, fmt.Sprint("app/static", random.IntN(staticKeys)))
				default:
					m.transact(gateway, random, random.IntN(3))
				}
				time.Sleep(time.Duration(random.IntN(1<<random.IntN(20))) * time.Microsecond)
			}
		})
	}
}

func (w *mirrorWorld) playFaults(seed uint64, rounds int) {
	random := rand.New(rand.NewPCG(seed, 0))
	w.addPadding()
	w.addMirror(0)
	w.addMirror(1)
	w.expectEqualCopy()
	w.Target.SetInterceptor(w.checkingSteps(unreliable(rand.New(rand.NewPCG(seed, 1)))))
	var clients sync.WaitGroup
	defer clients.Wait()
	for range rounds {
		w.startClients(&clients, random)
		time.Sleep(time.Duration(random.IntN(8000)) * time.Microsecond) // most faults hit writes that are in flight
		w.injectFault(random)
		time.Sleep(time.Duration(random.IntN(2500)) * time.Millisecond)
		if random.IntN(3) == 0 {
			w.heal()
		}
		if w.check(); w.T.Failed() {
			return
		}
	}
	clients.Wait()
	w.heal()
	w.Target.SetInterceptor(w.checkingSteps(nil))
	time.Sleep(antiEntropyTime)
	w.expectEqualCopy()

	// A promote beside mirrors that still run freezes the copy.
	w.model.transact(w.gateways[0], random, 0)
	w.Target.Expect(0, "is promoted", "promote", "app/")
	promoted := w.Target.Keys("app/")
	w.model.transact(w.gateways[0], random, 1)
	for _, s := range w.services {
		s.ExpectEnd("app/ is promoted")
	}
	w.check()
	w.Target.ExpectKeys("app/", promoted)
}

func (w *mirrorWorld) injectFault(random *rand.Rand) {
	nodes := w.Source.Nodes()
	node, side := nodes[random.IntN(3)], random.IntN(2)
	gateway := fmt.Sprint("g", side+1)
	outage := time.Duration(20+random.IntN(130)) * time.Second
	fault := random.IntN(19)
	w.note("fault %d, with %s, %s and %v", fault, node, gateway, outage)
	switch fault {
	case 0, 1: // of the active mirror, or of the standby
		if len(w.services) > 0 {
			w.services[side].Stop()
			w.services[side] = w.mirrorFrom(random.IntN(2))
		}
	case 2:
		w.killMirrors()
	case 3:
		w.links[side].CutLink()
	case 4:
		w.Target.CutLink()
	case 5:
		w.Target.Restart(w.T, "g1")
		w.Target.WaitWhole(w.T)
	case 6:
		w.Source.Restart(w.T, gateway)
	case 7:
		w.killNode(node)
	case 8: // a rolling restart
		for _, id := range nodes {
			w.killNode(id)
			w.reviveNode()
			w.awaitNode(id)
		}
	case 9:
		w.Source.Cut(w.T, gateway, node)
	case 10: // loses responses
		w.Source.Hold(w.T, node, gateway)
	case 11:
		w.links[side].SetInterceptor(withoutHistory)
	case 12, 13: // writes that take effect once the node is back
		w.reviveNode()
		w.awaitNode(node)
		w.setNodeLinks(w.Source.Cut, node, nodes...)
		if side == 0 {
			w.setNodeLinks(w.Source.Cut, node, "g1", "g2")
		}
		w.writeToOneNode(node, fmt.Sprint("app/static", random.IntN(staticKeys)), "app/late/"+w.model.newValue())
		if fault == 12 {
			w.killNode(node)
		}
		time.Sleep(outage)
		if random.IntN(2) == 0 {
			w.killMirrors()
			w.healSource()
			time.Sleep(antiEntropyTime)
		}
	case 14:
		time.Sleep(outage)
	case 15, 16: // writes that arrive when no stream is there to see them
		release := w.delayWrites(fmt.Sprint("app/static", random.IntN(staticKeys)), "app/late/"+w.model.newValue())
		time.Sleep(outage)
		if fault == 15 {
			w.killMirrors()
		} else {
			w.links[side].CutLink()
		}
		release()
	case 17: // a scan that breaks after its first page, and goes on in the next stream
		breaking, isFirst := breakingStreams(1, 100<<10), new(atomic.Bool)
		isFirst.Store(true)
		w.links[side].SetInterceptor(func(rw http.ResponseWriter, r *http.Request, gateway http.Handler) {
			if isFirst.Swap(false) {
				withoutHistory(rw, r, http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) { breaking(rw, r, gateway) }))
			} else {
				gateway.ServeHTTP(rw, r)
			}
		})
		w.links[side].CutLink()
		w.links[side].HealLink()
	}
}

// killNode leaves a quorum alive.
func (w *mirrorWorld) killNode(node string) {
	w.reviveNode()
	w.Source.Kill(w.T, node)
	w.deadNode = node
}

func (w *mirrorWorld) reviveNode() {
	if w.deadNode != "" {
		w.Source.Start(w.T, w.deadNode)
		w.deadNode = ""
	}
}

func (w *mirrorWorld) awaitNode(node string) {
	w.Await(node+" to serve", func() bool {
		return w.Source.Client.Do(w.T.Context(), http.MethodGet, w.Source.Address(w.T, node), "/status", nil).Status == http.StatusOK
	})
}

func (w *mirrorWorld) healSource() {
	w.reviveNode()
	for _, node := range w.Source.Nodes() {
		w.setNodeLinks(w.Source.Heal, node, "g1", "g2", "n1", "n2", "n3")
	}
}

func (w *mirrorWorld) heal() {
	w.note("heal")
	w.healSource()
	w.Target.HealLink()
	for _, l := range w.links {
		l.HealLink()
		l.SetInterceptor(nil)
	}
	for len(w.services) < 2 {
		w.addMirror(len(w.services))
	}
}

// expectEqualCopy waits until the copy has all that a mirror copies of the source's keys.
func (w *mirrorWorld) expectEqualCopy() {
	w.T.Helper()
	isEqual := func(a, b record.Record) bool {
		return string(a.Value) == string(b.Value) && a.Type == b.Type && a.Flags == b.Flags && a.Expires == b.Expires
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(2 * time.Second) {
		source, copied := w.Source.Records("app/"), w.Target.Records("app/")
		maps.DeleteFunc(source, isPadding)
		if maps.EqualFunc(source, copied, isEqual) {
			break
		}
		if time.Now().After(deadline) {
			for key := range w.model.keys {
				if !isEqual(source[key], copied[key]) {
					w.T.Errorf("%s is %.20q in the source, but %.20q in the copy", key, source[key].Value, copied[key].Value)
				}
			}
			w.killMirrors() // it shows why one has stopped
			w.T.FailNow()
		}
	}
	before := w.model.countChecks()
	w.Await("a check of the copy", func() bool {
		w.check()
		return w.model.countChecks() > before || w.T.Failed()
	})
}

// unreliable returns an interceptor that delays requests and loses responses.
func unreliable(random *rand.Rand) clitest.Interceptor {
	var mu sync.Mutex // guards random
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		mu.Lock()
		delay, isLost := time.Duration(random.IntN(300))*time.Millisecond, random.IntN(10) == 0
		mu.Unlock()
		time.Sleep(delay)
		if isLost {
			gateway.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		gateway.ServeHTTP(w, r)
	}
}
