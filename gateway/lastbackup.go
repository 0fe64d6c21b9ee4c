package main

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/cluster"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// maxBackupNoteAge is how long scrapes reuse the description of the last backup.
const maxBackupNoteAge = 15 * time.Second

var backupDesc = prometheus.NewDesc("ringkv_backup_timestamp_seconds",
	"Unix time of the last successful ringkv backup, or 0 if there was none.", nil, nil)

// lastBackup caches the description of the last backup, which is the value of record.BackupKey. It reads the key on
// demand and never polls: there may be thousands of gateways, and the key has only three replicas.
type lastBackup struct {
	keys httpapi.Reader

	mu   sync.Mutex // guards the fields below, and is held during a read
	note *cluster.Backup
	asOf time.Time // when the last read began; after a failed read, when the key may be read again
}

// get returns the last backup, or nil if none is known. It reads the key unless a read has begun after since, so
// callers that wait together share one read. If a read fails, get returns the previous result for
// defaultCacheTTL, so that not every caller waits for nodes that hang.
func (l *lastBackup) get(since time.Time) *cluster.Backup {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.asOf.After(since) {
		now := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), nodeQueryTimeout)
		defer cancel()
		if rec, err := l.keys.Get(ctx, record.BackupKey, coordinator.ReadOptions{}); err == nil {
			l.note, l.asOf = cluster.ParseBackup(rec.Value, now), now
		} else {
			l.asOf = time.Now().Add(defaultCacheTTL)
		}
	}
	return l.note
}

// Describe implements prometheus.Collector.
func (l *lastBackup) Describe(to chan<- *prometheus.Desc) { to <- backupDesc }

// Collect implements prometheus.Collector.
func (l *lastBackup) Collect(to chan<- prometheus.Metric) {
	seconds := 0.0
	if b := l.get(time.Now().Add(-maxBackupNoteAge)); b != nil {
		seconds = float64(b.Time.Unix())
	}
	to <- prometheus.MustNewConstMetric(backupDesc, prometheus.GaugeValue, seconds)
}
