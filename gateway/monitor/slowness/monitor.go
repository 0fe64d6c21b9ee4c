package slowness

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/protocol/wire"
)

const (
	// A timer that is set every timerEvery and fires at least minStall late shows that the process has waited for a CPU.
	// The scheduler of a busy machine delays it by less.
	timerEvery = 50 * time.Millisecond
	minStall   = 30 * time.Millisecond
	minPause   = 900 * time.Millisecond

	// A finding begins once judge has returned it in confirmations seconds in a row, and ends after linger without it.
	confirmations = 3
	linger        = 15 * time.Second

	// Nodes ping each other often enough to find a lossy link in an idle cluster. Gateways may be thousands, and ping
	// less often. Both hurry while anything is late.
	nodePings, hurriedNodePings       = 500 * time.Millisecond, 100 * time.Millisecond
	gatewayPings, hurriedGatewayPings = 5 * time.Second, time.Second
	peersAtFullRate                   = 16 // a node with more peers pings each of them less often

	// A node passes on the findings of at most maxRelayed gateways, each for relayTTL after its last ping.
	maxRelayed = 16
	relayTTL   = 10 * time.Second
)

// Options say what a Monitor watches. Its functions are called once a second, by one goroutine.
type Options struct {
	Kind Kind   // Node or Gateway
	ID   string // the ID of the node or gateway that runs the Monitor
	Log  *slog.Logger

	Observe func(pingEvery time.Duration, note []byte) map[string]wire.Observation // wire.Pool.Observe
	Lag     func() time.Duration                                                   // wire.Pool.Lag
	Lookup  func() time.Duration                                                   // sessions.Consul.Latency; may be nil
	// Disk returns how long a node's commits take, and whether it receives data in a rebalance. It is nil in a gateway.
	Disk func() (commit time.Duration, copying bool)
	// TimesCPU turns on the timer that notices a lack of CPU. In fake time, that would only cost real time.
	TimesCPU bool
}

// A Monitor keeps the findings of one program. Run it once. Its other methods are safe for concurrent use.
type Monitor struct {
	opt     Options
	started time.Time
	pong    atomic.Pointer[[]byte] // this program's vitals as JSON

	// Only Run uses these.
	commits, stalls, waits, lookups, transits series
	copying                                   marks
	pauses, lookupStalls                      events
	stalledLookup                             time.Duration
	links                                     map[string]*link
	suspects                                  map[component]suspect
	hurries                                   bool

	mu       sync.Mutex // guards the rest
	findings map[component]dated
	relayed  map[string]dated // the findings that gateways have sent, by the sender's ID
}

// A suspect is a component for which judge has returned the same cause in so many seconds in a row.
type suspect struct {
	cause   Cause
	seconds int
}

// A dated is a Finding with the time at which it was last confirmed.
type dated struct {
	Finding
	at time.Time
}

// New returns a Monitor without findings.
func New(opt Options) *Monitor {
	return &Monitor{opt: opt, started: time.Now(), links: map[string]*link{}, findings: map[component]dated{},
		relayed: map[string]dated{}}
}

// Run measures and judges until ctx is done. It returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	interval := time.Second
	if m.opt.TimesCPU {
		interval = timerEvery
	}
	timer := time.NewTimer(interval)
	defer timer.Stop()
	var cpu cpuSample
	for began := time.Now(); ; {
		due := time.Now().Add(interval)
		timer.Reset(interval)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		now := time.Now()
		cpu.add(now.Sub(due))
		if elapsed := now.Sub(began); elapsed >= time.Second {
			m.step(now, elapsed, cpu)
			began, cpu = now, cpuSample{}
		}
	}
}

// A cpuSample sums up how late the timer has fired: see vitals.
type cpuSample struct {
	wait, stall time.Duration
	paused      bool
}

func (s *cpuSample) add(late time.Duration) {
	s.wait += late
	if late >= minStall {
		s.stall += late
	}
	s.paused = s.paused || late >= minPause
}

// step takes the samples of the elapsed time, which is about a second, and updates the findings.
func (m *Monitor) step(now time.Time, elapsed time.Duration, cpu cpuSample) {
	m.waits.add(time.Duration(float64(cpu.wait) / elapsed.Seconds()))
	m.stalls.add(time.Duration(float64(cpu.stall) / elapsed.Seconds()))
	m.pauses.add(now, cpu.paused)
	f := m.gather(now)
	if pong, err := json.Marshal(f.vitals); err == nil {
		m.pong.Store(&pong)
	}
	m.update(now, judge(f))
}

// gather samples the disk, the links and Consul.
func (m *Monitor) gather(now time.Time) facts {
	f := facts{self: component{m.opt.Kind, m.opt.ID}, vitals: vitals{Stall: m.stalls.level(), Wait: m.waits.level(),
		Pauses: m.pauses.count(now), Uptime: int64(now.Sub(m.started).Seconds())}}
	if m.opt.Disk != nil {
		commit, copying := m.opt.Disk()
		m.commits.add(commit)
		m.copying.add(copying)
		f.vitals.Commit = m.commits.level()
		f.vitals.Copying = copying || m.copying.count() >= lasting // the figures still show the copy after its end
	}
	if m.opt.Lookup != nil {
		m.lookups.add(m.opt.Lookup())
		hasStalled := m.lookups[0] >= minPause && m.lookups[1] < minPause
		m.lookupStalls.add(now, hasStalled)
		if hasStalled {
			m.stalledLookup = m.lookups[0]
		}
		f.lookup, f.lookupStalls, f.stalledLookup = m.lookups.level(), m.lookupStalls.count(now), m.stalledLookup
	}
	observed := m.opt.Observe(m.pingInterval(), m.pingNote())
	maps.DeleteFunc(m.links, func(id string, _ *link) bool { _, known := observed[id]; return !known })
	m.hurries = m.stalls[0] >= someStall || len(m.suspects) > 0
	var farthest time.Duration
	for id, o := range observed {
		if m.links[id] == nil {
			m.links[id] = &link{}
		}
		m.links[id].add(now, o)
		p := m.links[id].peer(id, now)
		p.named = m.stands(component{Node, id})
		f.peers, farthest = append(f.peers, p), max(farthest, o.Distance)
		m.hurries = m.hurries || p.latePings > 0 || p.vitals.Late > 0
	}
	m.transits.add(farthest + m.opt.Lag())
	f.transit = m.transits.level()
	responding := slices.DeleteFunc(slices.Clone(f.peers), func(p peer) bool { return !p.responds })
	f.vitals.Late = lowMedian(responding, func(p peer) int { return p.latePings })
	f.vitals.Outages = lowMedian(responding, func(p peer) int { return p.outages })
	return f
}

func (m *Monitor) pingInterval() time.Duration {
	spread := time.Duration(1 + len(m.links)/peersAtFullRate)
	switch {
	case m.opt.Kind == Node && m.hurries:
		return spread * hurriedNodePings
	case m.opt.Kind == Node:
		return min(spread*nodePings, gatewayPings)
	case m.hurries:
		return hurriedGatewayPings
	}
	return gatewayPings
}

// pingNote returns a gateway's finding about itself, or else about Consul, as JSON. Nodes pass that on to the status of
// all gateways. It returns nil if there is none.
func (m *Monitor) pingNote() []byte {
	for _, f := range m.own() {
		if m.opt.Kind == Gateway && f.Kind != Node {
			note, _ := json.Marshal(f) // without a note, only this gateway reports the finding
			return note
		}
	}
	return nil
}

// update begins, renews and ends findings, and logs each beginning and end.
func (m *Monitor) update(now time.Time, judged []Finding) {
	m.mu.Lock()
	defer m.mu.Unlock()
	suspects := map[component]suspect{}
	for _, f := range judged {
		c, s := f.component(), suspect{f.Cause, 1}
		if last := m.suspects[c]; last.cause == f.Cause {
			s.seconds += last.seconds
		}
		suspects[c], f.SeenBy = s, []string{m.opt.ID}
		switch old, stands := m.findings[c]; {
		case stands && old.Cause == f.Cause:
			m.findings[c] = dated{f, now}
		// A lesser cause has to wait for the end of the finding, since symptoms outlast their cause by a moment.
		case s.seconds >= confirmations && (!stands || f.Cause.explains(old.Cause)):
			m.findings[c] = dated{f, now}
			_, trouble, do := f.Words()
			m.opt.Log.Warn("component is slow", "kind", f.Kind, "name", f.Name, "cause", f.Cause, "detail", trouble, "do", do)
		}
	}
	m.suspects = suspects
	for c, f := range m.findings {
		if now.Sub(f.at) >= linger {
			delete(m.findings, c)
			m.opt.Log.Info("component is no longer slow", "kind", f.Kind, "name", f.Name, "cause", f.Cause)
		}
	}
	maps.DeleteFunc(m.relayed, func(_ string, f dated) bool { return now.Sub(f.at) >= relayTTL })
}

// Note implements wire.ServerOptions.Note: it keeps the finding that a gateway's ping carries, and returns the vitals.
func (m *Monitor) Note(ping []byte) (pong []byte) {
	var f Finding
	if len(ping) > 0 && json.Unmarshal(ping, &f) == nil && f.Kind != Node && len(f.SeenBy) == 1 {
		m.mu.Lock()
		if _, known := m.relayed[f.SeenBy[0]]; known || len(m.relayed) < maxRelayed {
			m.relayed[f.SeenBy[0]] = dated{f, time.Now()}
		}
		m.mu.Unlock()
	}
	if vitals := m.pong.Load(); vitals != nil {
		return *vitals
	}
	return nil
}

func (m *Monitor) stands(c component) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, found := m.findings[c]
	return found
}

// own returns the findings of this program.
func (m *Monitor) own() (all []Finding) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range m.findings {
		all = append(all, f.Finding)
	}
	return Merge(all)
}

// Findings returns the findings of this program, and those that gateways have sent to it. m may be nil.
func (m *Monitor) Findings() []Finding {
	if m == nil {
		return nil
	}
	all := m.own()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range m.relayed {
		all = append(all, f.Finding)
	}
	return Merge(all)
}

var slowDesc = prometheus.NewDesc("ringkv_slow_component",
	"1 for each node, gateway or Consul that this program finds slow, with the likely cause: disk, cpu, network, "+
		"restarts or unknown. Other components have no series, except for a 0 for this program's own CPU.",
	[]string{"kind", "name", "cause"}, nil)

// Describe implements prometheus.Collector.
func (m *Monitor) Describe(to chan<- *prometheus.Desc) { to <- slowDesc }

// Collect implements prometheus.Collector.
func (m *Monitor) Collect(to chan<- prometheus.Metric) {
	type labels struct {
		component
		cause Cause
	}
	values := map[labels]float64{{component{m.opt.Kind, m.opt.ID}, CPU}: 0}
	for _, f := range m.own() {
		values[labels{f.component(), f.Cause}] = 1
	}
	for l, value := range values {
		metric, err := prometheus.NewConstMetric(slowDesc, prometheus.GaugeValue, value, string(l.kind), l.name, string(l.cause))
		if err == nil { // a name that isn't UTF-8 is no valid label
			to <- metric
		}
	}
}
