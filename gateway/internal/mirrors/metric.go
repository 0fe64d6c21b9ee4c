package mirrors

import (
	"context"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/checkpoint"
)

// This file exports the time of each checkpoint. A scrape never waits for the nodes: it gets the times that the gateway
// knows, and has Run read them for the next scrape. The gateway that stores a step knows its time at once.

// A read of the checkpoints asks all nodes, and there may be thousands of gateways. So only a scrape causes one, and
// only if the last read is older than this.
const (
	maxAge     = 30 * time.Second
	maxIdleAge = 5 * time.Minute // applies while the cluster has no mirror
)

const readTimeout = 10 * time.Second

var timestampDesc = prometheus.NewDesc("ringkv_mirror_timestamp_seconds",
	"Unix time until which a mirrored folder has all writes of its source, or 0 during the first copy. The folder is "+
		"empty for a mirror of all keys. Promoted folders are left out.", []string{"folder"}, nil)

// byFolder has the part of each folder's checkpoint that the metric needs.
type byFolder map[string]progress

type progress struct {
	time     time.Time
	promoted bool
}

// Run reads the checkpoints after scrapes, until ctx is done.
func (s *Checkpoints) Run(ctx context.Context) error {
	var next time.Time
	isIdle := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.scraped:
		}
		hasNewMirror := isIdle && len(s.timestamps()) > 0
		if time.Now().Before(next) && !hasNewMirror {
			continue
		}
		began := time.Now()
		err := s.refresh(ctx)
		isIdle = err == nil && len(s.timestamps()) == 0
		next = began.Add(maxAge)
		if isIdle {
			next = began.Add(maxIdleAge)
		}
	}
}

// refresh reads the checkpoints. If that fails, the old times stay, so that an outage doesn't end an alert.
func (s *Checkpoints) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s.mu.Lock()
	clear(s.stepped)
	s.mu.Unlock()
	all, err := s.Read(ctx)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known = byFolder{}
	for _, c := range all {
		s.known[c.Folder] = progress{c.Time, c.Promoted}
	}
	maps.Copy(s.known, s.stepped)
	return nil
}

// noteStep takes in a checkpoint that this gateway has stored.
func (s *Checkpoints) noteStep(c checkpoint.Checkpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[c.Folder] = progress{c.Time, c.Promoted}
	s.stepped[c.Folder] = s.known[c.Folder]
}

// timestamps returns the metric's value for each folder that isn't promoted.
func (s *Checkpoints) timestamps() map[string]float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	seconds := map[string]float64{}
	for folder, p := range s.known {
		if !p.promoted {
			seconds[folder] = float64(max(p.time.UnixMilli(), 0)) / 1000
		}
	}
	return seconds
}

// Describe implements prometheus.Collector.
func (s *Checkpoints) Describe(to chan<- *prometheus.Desc) { to <- timestampDesc }

// Collect implements prometheus.Collector. Each folder is a valid label, since decoded JSON is always UTF-8.
func (s *Checkpoints) Collect(to chan<- prometheus.Metric) {
	for folder, seconds := range s.timestamps() {
		to <- prometheus.MustNewConstMetric(timestampDesc, prometheus.GaugeValue, seconds, folder)
	}
	select {
	case s.scraped <- struct{}{}:
	default:
	}
}
