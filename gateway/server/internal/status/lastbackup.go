package status

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/protocol/record"
)

// maxBackupNoteAge is how long scrapes reuse the description of the last backup.
const maxBackupNoteAge = 15 * time.Second

var backupDesc = prometheus.NewDesc("ringkv_backup_timestamp_seconds",
	"Unix time of the last successful ringkv backup, or 0 if there was none.", nil, nil)

// lastBackup caches the description of the last backup, which is the value of record.BackupKey. It reads the key on
// demand and never polls: there may be thousands of gateways, and the key has only three replicas.
type lastBackup struct {
	keys kv.Getter

	turn      *semaphore.Weighted // guards the fields below, and is held during a read
	note      *diagnosis.Backup
	asOf      time.Time // when the last read began; after a failed read, when the key may be read again
	hasFailed bool      // the last read has failed, so there may be later backups than note
}

func newLastBackup(keys kv.Getter) *lastBackup {
	return &lastBackup{keys: keys, turn: semaphore.NewWeighted(1)}
}

// get returns the last backup, or nil if none is known, or if ctx ends while it waits for another caller.
// It reads the key unless a read has begun after since, so
// callers that wait together share one read. If a read fails, get returns the previous result for
// resultTTL, so that not every caller waits for nodes that hang. isCurrent is false then.
func (l *lastBackup) get(ctx context.Context, since time.Time) (_ *diagnosis.Backup, isCurrent bool) {
	if l.turn.Acquire(ctx, 1) != nil {
		return nil, false
	}
	defer l.turn.Release(1)
	if !l.asOf.After(since) {
		now := time.Now()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeQueryTimeout)
		defer cancel()
		rec, err := l.keys.Get(ctx, record.BackupKey, coordinator.ReadOptions{})
		l.hasFailed = err != nil
		if err == nil {
			l.note, l.asOf = diagnosis.ParseBackup(rec.Value, now), now
		} else {
			l.asOf = time.Now().Add(resultTTL)
		}
	}
	return l.note, !l.hasFailed
}

// Describe implements prometheus.Collector.
func (l *lastBackup) Describe(to chan<- *prometheus.Desc) { to <- backupDesc }

// Collect implements prometheus.Collector.
func (l *lastBackup) Collect(to chan<- prometheus.Metric) {
	seconds := 0.0
	if b, _ := l.get(context.Background(), time.Now().Add(-maxBackupNoteAge)); b != nil {
		seconds = float64(b.Time.Unix())
	}
	to <- prometheus.MustNewConstMetric(backupDesc, prometheus.GaugeValue, seconds)
}
