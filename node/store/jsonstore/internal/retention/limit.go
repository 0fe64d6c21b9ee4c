package retention

import "time"

// This file computes the size beyond which Trim evicts history. That is the lower of two limits:
//
//	maxBytes      Options.MaxBytes. Options.FollowsData adds twice the recent peak size of the current keys, and an
//	              allowance for backfilled history: see allowance.go
//	the disk      what Options.Room has allowed at best during the last roomGrace

const (
	// peakMultiple makes space for the old values of an overwrite of all keys, and for the values that its undo replaces
	// while it still has to read those.
	peakMultiple = 2
	// The manifest is written for the peak alone once that has grown by one part in peakStep.
	peakStep = 16
	// roomGrace is how long free space has to be short before history is evicted for it. Another program's temporary
	// file is gone by then, and so is the garbage of a bulk write. A write that finds the disk full doesn't wait.
	roomGrace = 5 * time.Minute
)

// NoteDataSize tells the archive how much disk space the current keys take, including their index files. It never
// waits for the disk. Calls must not overlap.
func (a *Archive) NoteDataSize(bytes int64) {
	a.dataBytes.Store(bytes)
	if bytes > a.unsampledPeak.Load() {
		a.unsampledPeak.Store(bytes)
	}
}

// ExtraBytes returns by how much Options.FollowsData raises the size limit. It never waits for the disk.
func (a *Archive) ExtraBytes() int64 {
	if !a.options.FollowsData {
		return 0
	}
	e := a.published.Load()
	return peakMultiple*max(a.unsampledPeak.Load(), e.peak) + e.backfillBytes()
}

func (a *Archive) maxBytes() int64 { return a.options.MaxBytes + a.ExtraBytes() }

// samplePeakLocked updates the peak size of the current keys. A size counts until the erasure deadline of the values
// that had it, since those may enter history late.
func (a *Archive) samplePeakLocked() {
	if !a.options.FollowsData {
		return
	}
	window := a.options.Period + max(a.options.Period, 24*time.Hour)
	a.dataSizes.observe(a.unsampledPeak.Swap(0), a.expiry.Time, window)
	a.dataSizes.observe(a.dataBytes.Load(), a.expiry.Time, window)
	a.peak = a.dataSizes.value()
	a.publishLocked()
	if a.peak > a.savedPeak+a.savedPeak/peakStep {
		a.manifestIsStale = true
	}
}

// limitLocked returns how many bytes history may take at present. Only the growth of the current keys lowers the disk's
// limit at once.
func (a *Archive) limitLocked() int64 {
	data, now := a.dataBytes.Load(), a.clock.started.Add(a.clock.uptime())
	ours := a.sizesLocked().history + data
	if len(a.allowances) == 0 { // a shortage at the start has its grace period, too
		a.allowances.observe(data+a.maxBytes(), now, roomGrace)
	}
	a.allowances.observe(ours+a.options.Room(), now, roomGrace)
	return min(a.maxBytes(), a.allowances.value()-data)
}
