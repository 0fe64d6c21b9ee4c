package jsonstore

import (
	"time"

	"ringkv/node/store"
)

// This file slows down a writer that outruns compaction. Compaction and thinning together read each overwritten value up
// to three times, so even without a rate limit they can be slower than appends. The disk would then fill up with garbage,
// and reject writes although it has little live data.

const (
	// delayedWriteRate is how many bytes of values a store takes in a second while compaction is outrun.
	delayedWriteRate = 32 << 20
	// minDelayedBytes spares small batches the check. With an fsync each, they don't outrun compaction.
	minDelayedBytes = 64 << 10
	// maxWriteDelay is far below the timeout of a write, since other writes wait behind a delayed batch.
	maxWriteDelay = 250 * time.Millisecond
	// delayWarningInterval is the least time between two log lines about delayed writes.
	delayWarningInterval = time.Minute
)

// delayWrite waits for as long as writeDelay says, and reports that in the log and in Stats.
func (s *Store) delayWrite(b store.Batch) {
	delay := s.writeDelay(b)
	if delay == 0 {
		return
	}
	s.delayWarnings.Do(func() {
		st := s.Stats()
		s.log.Warn("writes are delayed until compaction catches up, because disk space is low and most of the log is "+
			"overwritten or deleted values: find the client that writes large values with ringkv top, or enlarge the disk",
			"delay", delay, "disk_bytes", st.DiskBytes, "live_bytes", st.LiveBytes)
	})
	s.writesDelayed.Add(int64(delay))
	time.Sleep(delay)
}

// writeDelay returns how long a batch must wait. That is 0 unless space is low, and most of the log is garbage. A full
// disk delays nothing, since it rejects new values anyway.
func (s *Store) writeDelay(b store.Batch) time.Duration {
	bytes := valueBytes(b)
	if b.Purpose == store.ForMetadata || bytes < minDelayedBytes {
		return 0
	}
	if !s.behind() || s.garbageWanted() != garbageWhenLow {
		return 0
	}
	return min(time.Duration(bytes)*time.Second/delayedWriteRate, maxWriteDelay)
}
