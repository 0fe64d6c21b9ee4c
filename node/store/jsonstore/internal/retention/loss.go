package retention

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/node/store/disk"
	"ringkv/node/store/internal/ioerror"
)

// This file gives up history because of a fault. That can't be reversed, and takes all earlier files along, so an I/O
// error has to last first.

const (
	// lastingAfter is how long a file has to fail before history is given up for it.
	lastingAfter = 10 * time.Minute
	// maxFailureGap separates two outages. The store tries a file without a version index more often than this.
	maxFailureGap = 3 * time.Minute
	// loadPatience is how long Load retries failing reads, for all files together. The node doesn't serve meanwhile.
	loadPatience = 30 * time.Second
)

// A Loss explains why history begins later than the retention period and its size limit call for.
type Loss struct {
	Until time.Time      `json:"until"` // history up to this time was given up
	Cause asof.LossCause `json:"cause"`
}

// LastLoss returns the last Loss, also from before a restart. It is zero if there was none. It never waits for the disk.
func (a *Archive) LastLoss() Loss { return a.published.Load().lost }

// noteLossLocked records the cause of the truncation that follows, if that shortens history.
func (a *Archive) noteLossLocked(upTo time.Time, cause asof.LossCause) {
	if upTo.After(a.since) {
		a.lost = Loss{upTo, cause}
	}
}

// MarkLost records that a reader found a file missing, truncated or corrupt, so that history begins after it.
// It does nothing if the archive has itself deleted or renamed the file meanwhile.
func (a *Archive) MarkLost(f File) error {
	a.mu.Lock()
	defer a.unlock()
	return a.markLostLocked(f, asof.LostFile)
}

func (a *Archive) markLostLocked(f File, cause asof.LossCause) error {
	if !slices.ContainsFunc(a.files, func(o File) bool { return o.Name == f.Name }) {
		return nil
	}
	a.log.Warn("old values can't be read: history begins after them", "file", f.Name, "cause", cause)
	a.noteLossLocked(f.Time, cause)
	return a.truncateLocked(f.Time)
}

// An outage is a series of failures, by uptime.
type outage struct {
	began, last time.Duration
}

// ReadFailed records an I/O error of a file. Once the file has failed for lastingAfter, history begins after it, and
// ReadFailed returns true.
func (a *Archive) ReadFailed(f File) (isLost bool, err error) {
	a.mu.Lock()
	defer a.unlock()
	now := a.clock.uptime()
	o, isFailing := a.outages[f.Name]
	if !isFailing || now-o.last > maxFailureGap {
		o.began = now
	}
	o.last = now
	a.outages[f.Name] = o
	if now-o.began < lastingAfter {
		return false, nil
	}
	delete(a.outages, f.Name)
	return true, a.markLostLocked(f, asof.UnreadableFile)
}

// ForgetFailures ends the series of errors that ReadFailed has recorded for a file.
func (a *Archive) ForgetFailures(f File) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.outages, f.Name)
}

// retainFailed handles a segment that can't be retained at a time. It returns the cause, so that compaction tries
// again later, unless that is hopeless. Then history begins at that time, and compaction may go on.
func (a *Archive) retainFailed(seg Segment, at time.Time, cause error) error {
	if ioerror.IsTransient(cause) {
		return cause
	}
	a.mu.Lock()
	defer a.unlock()
	now := a.clock.uptime()
	if a.retainFailsSince == nil {
		a.retainFailsSince = &now
	}
	loss := asof.NotRetained
	switch {
	case disk.IsFull(cause): // all files have been evicted by now
		loss = asof.FullDisk
	case !lacksLinks(cause) && now-*a.retainFailsSince < lastingAfter:
		return cause
	}
	a.log.Warn("can't retain old values for history", "file", seg.Name, "error", cause)
	a.noteLossLocked(at, loss)
	return a.truncateLocked(at)
}

// lacksLinks reports whether the error of a link says that the file system has no hard links.
func lacksLinks(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission)
}

// A readRetrier repeats the reads of Load that fail with an I/O error.
type readRetrier struct {
	waited time.Duration
}

// do calls read until it succeeds, finds a file missing or short, or loadPatience is used up.
func (r *readRetrier) do(read func() error) error {
	backoff := poll.Backoff{First: 10 * time.Millisecond, Last: time.Second}
	for {
		err := read()
		if !ioerror.IsDiskFault(err) || r.waited >= loadPatience {
			return err
		}
		pause := backoff.Next()
		time.Sleep(pause)
		r.waited += pause
	}
}

// preventsStart reports whether the error of a read is no fault of the file, so that Load must fail and not give it up.
func preventsStart(err error) bool {
	return ioerror.IsTransient(err) || errors.Is(err, fs.ErrPermission)
}
