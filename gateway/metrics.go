package main

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/cluster"
	"ringkv/hashring/placement"
)

// maxStatusAge is how long scrapes reuse a status while nothing indicates a change.
const maxStatusAge = 5 * time.Minute

var (
	stateDesc = prometheus.NewDesc("ringkv_cluster_state",
		"1 for the cluster's state as ringkv status reports it through this gateway: well, "+
			"short (copies are missing, a node takes no writes, or a lock has another holder in Consul) or down (keys are unavailable).",
		[]string{"state"}, nil)
	unavailableDesc = prometheus.NewDesc("ringkv_cluster_unavailable_slots",
		"Slots, out of 4096, whose keys this gateway can't serve, or can only read.", nil, nil)
	roomLackingDesc = prometheus.NewDesc("ringkv_cluster_room_lacking_bytes",
		"Disk space that the other nodes lack to replace the copies of the nodes that are down, or else of the largest node.",
		nil, nil)
	splitLocksDesc = prometheus.NewDesc("ringkv_cluster_split_locks",
		"Locks of adopted folders that have another holder in Consul. With ACLs, only keys that the gateway's token may read count.",
		nil, nil)
)

// A situation is what a gateway knows of the cluster without asking the nodes. A node that dies,
// hangs, returns or refuses the gateway changes it.
type situation struct {
	view   *placement.View
	ready  bool
	silent int // connections to nodes that don't work
	full   int // nodes that have said that their disk is full
}

// statusMetrics exports the cluster's status to Prometheus. Finding it takes a request to every
// node, and there may be thousands of gateways. So scrapes reuse the last status until the situation
// changes, or for maxStatusAge. Trouble may end without such a change, so a status that isn't well
// is reused only for as long again as its state has lasted.
type statusMetrics struct {
	observe func() situation
	judge   func(*placement.View) *cluster.Status

	judging sync.Mutex // held by the scrape that asks the nodes

	mu      sync.Mutex // guards the rest
	about   situation
	last    *cluster.Status
	since   time.Time // when the situation or the state last changed
	expires time.Time
}

// note stores a status that was just found, by a scrape or for a user.
func (m *statusMetrics) note(about situation, s *cluster.Status) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if m.last == nil || m.about != about || m.last.State != s.State {
		m.since = now
	}
	m.about, m.last, m.expires = about, s, now.Add(maxStatusAge)
	if s.State != cluster.Well {
		m.expires = now.Add(min(now.Sub(m.since), maxStatusAge))
	}
}

func (m *statusMetrics) current() *cluster.Status {
	m.judging.Lock()
	defer m.judging.Unlock()
	about := m.observe()
	m.mu.Lock()
	s, valid := m.last, m.about == about && time.Now().Before(m.expires)
	m.mu.Unlock()
	if !valid {
		s = m.judge(about.view)
		m.note(about, s)
	}
	return s
}

// Describe implements prometheus.Collector.
func (m *statusMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- stateDesc
	to <- unavailableDesc
	to <- roomLackingDesc
	to <- splitLocksDesc
}

// Collect implements prometheus.Collector.
func (m *statusMetrics) Collect(to chan<- prometheus.Metric) {
	s := m.current()
	for _, level := range []cluster.Level{cluster.Well, cluster.Short, cluster.Down} {
		value := 0.0
		if s.State == level {
			value = 1
		}
		to <- prometheus.MustNewConstMetric(stateDesc, prometheus.GaugeValue, value, string(level))
	}
	to <- prometheus.MustNewConstMetric(unavailableDesc, prometheus.GaugeValue,
		float64(s.Unavailable))
	to <- prometheus.MustNewConstMetric(roomLackingDesc, prometheus.GaugeValue, float64(s.RoomLacking))
	to <- prometheus.MustNewConstMetric(splitLocksDesc, prometheus.GaugeValue, float64(s.SplitLocks))
}

func (o *overview) observe() situation {
	now := situation{view: o.Source.View(), ready: o.notReady(context.Background()) == "", full: o.fullDisks()}
	if now.view != nil {
		for _, m := range now.view.Members() {
			if o.Pool.Silent(m.ID) {
				now.silent++
			}
		}
	}
	return now
}

// judge returns the part of the status that metrics show, which needs no reports of the nodes.
func (o *overview) judge(view *placement.View) *cluster.Status {
	if view == nil {
		return cluster.Unknown(o.waits())
	}
	ctx, cancel := context.WithTimeout(context.Background(), nodesTimeout)
	defer cancel()
	facts := cluster.Facts{View: view, Contested: o.Source.Contested(), ClockError: o.Clock.Await(ctx)}
	facts.Copies, facts.WritesBlocked = o.survey(view)
	return cluster.Judge(facts).WithSplitLocks(len(o.split.find(view).found))
}

// scraped returns the program's metrics together with the status. That is kept out of the program's
// own registry, which package traffic reads every few seconds.
func (o *overview) scraped() *prometheus.Registry {
	all := prometheus.NewRegistry()
	all.MustRegister(o.Metrics, &o.exported, &o.backup)
	return all
}
