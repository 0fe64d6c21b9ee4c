package mirrors

import (
	"context"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/formats/checkpoint"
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

var equalDesc = prometheus.NewDesc("ringkv_mirror_equal_timestamp_seconds",
	"Unix time at which a comparison has last found a mirrored folder equal to its source, or 0 if none has.",
	[]string{"folder"}, nil)

var repairedDesc = prometheus.NewDesc("ringkv_mirror_repaired_keys_total",
	"Keys of a mirrored folder that have differed from the source in a comparison, and that the mirror has repaired.",
	[]string{"folder"}, nil)

// byFolder has the part of each folder's checkpoint that the metrics need.
type byFolder map[string]progress

type progress struct {
	time, equal time.Time
	repaired    int
	promoted    bool
}

func progressOf(c checkpoint.Checkpoint) progress {
	return progress{c.Time, c.Equal, c.Repaired, c.Promoted}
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
		hasNewMirror := isIdle && len(s.running()) > 0
		if time.Now().Before(next) && !hasNewMirror {
			continue
		}
		began := time.Now()
		err := s.refresh(ctx)
		isIdle = err == nil && len(s.running()) == 0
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
		s.known[c.Folder] = progressOf(c)
	}
	maps.Copy(s.known, s.stepped)
	return nil
}

// noteStep takes in a checkpoint that this gateway has stored.
func (s *Checkpoints) noteStep(c checkpoint.Checkpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[c.Folder] = progressOf(c)
	s.stepped[c.Folder] = s.known[c.Folder]
}

// running returns the folders that aren't promoted.
func (s *Checkpoints) running() byFolder {
	s.mu.Lock()
	defer s.mu.Unlock()
	folders := maps.Clone(s.known)
	maps.DeleteFunc(folders, func(_ string, p progress) bool { return p.promoted })
	return folders
}

func secondsOf(t time.Time) float64 { return float64(max(t.UnixMilli(), 0)) / 1000 }

// Describe implements prometheus.Collector.
func (s *Checkpoints) Describe(to chan<- *prometheus.Desc) {
	to <- timestampDesc
	to <- equalDesc
	to <- repairedDesc
}

// Collect implements prometheus.Collector. Each folder is a valid label, since decoded JSON is always UTF-8.
func (s *Checkpoints) Collect(to chan<- prometheus.Metric) {
	for folder, p := range s.running() {
		to <- prometheus.MustNewConstMetric(timestampDesc, prometheus.GaugeValue, secondsOf(p.time), folder)
		to <- prometheus.MustNewConstMetric(equalDesc, prometheus.GaugeValue, secondsOf(p.equal), folder)
		to <- prometheus.MustNewConstMetric(repairedDesc, prometheus.CounterValue, float64(max(p.repaired, 0)), folder)
	}
	select {
	case s.scraped <- struct{}{}:
	default:
	}
}
