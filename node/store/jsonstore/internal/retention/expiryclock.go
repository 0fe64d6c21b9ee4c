package retention

import (
	"errors"
	"time"

	"ringkv/node/store/disk"
)

const (
	// maxTrustedGap is how far the wall clock may be ahead of the expiry clock and still be trusted.
	// It covers saveInterval, TrimInterval and a restart.
	maxTrustedGap = 2 * time.Hour
	// saveInterval is how far the expiry clock may move before Trim saves it in the manifest.
	saveInterval = time.Hour
)

// An expiryClock is the time by which retained files expire. It normally follows the wall clock,
// and the manifest carries it from one process to the next.
//
// If the wall clock is far ahead of it after a start, either the node was down for long or the
// wall clock is wrong, and the node can't tell which. So the gap doesn't count at first, and the
// expiry clock advances only with uptime. Once it has advanced by as long as files are kept, all
// files from before the gap have expired either way, and the gap is added.
type expiryClock struct {
	Time time.Time `json:"time"`
	// Gap is added to Time once Time has passed GapUntil. Both are zero while the wall clock is
	// trusted.
	Gap      time.Duration `json:"gap_ns,omitzero"`
	GapUntil time.Time     `json:"gap_until,omitzero"`
}

// advance moves the clock on by some uptime, and compares it with the wall clock. kept is how long
// files stay. It reports whether it has found a new gap.
func (c *expiryClock) advance(elapsed, kept time.Duration, wall time.Time) (newGap bool) {
	c.Time = c.Time.Add(elapsed)
	if !c.GapUntil.IsZero() && c.Time.After(c.GapUntil) {
		*c = expiryClock{Time: c.Time.Add(c.Gap)} // any later gap remains, and is found below
	}
	switch gap := wall.Sub(c.Time); {
	case gap <= maxTrustedGap:
		*c = expiryClock{Time: wall}
	case c.GapUntil.IsZero():
		c.Gap, c.GapUntil = gap, c.Time.Add(kept)
		return true
	default:
		c.Gap = min(c.Gap, gap) // a corrected clock may have disproved most of it
	}
	return false
}

// Age returns how long ago a stamp was, by the clock that expires files, as of the last Trim.
func (a *Archive) Age(s Stamp) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return max(a.expiry.Time.Sub(s.time), a.clock.uptime()-s.seen)
}

// advanceExpiryLocked brings the expiry clock up to date.
func (a *Archive) advanceExpiryLocked() {
	uptime, wall := a.clock.uptime(), a.clock.steady().UTC()
	if a.expiry.Time.IsZero() { // the manifest is missing or stale, or has no expiry_clock
		a.expiry.Time = a.clock.latest()
	}
	if len(a.files) == 0 { // there is nothing that a wrong clock could expire
		a.expiry = expiryClock{Time: wall}
	} else if a.expiry.advance(uptime-a.expiryUptime, a.options.Period+clockMargin, wall) {
		a.log.Warn("the clock is far ahead of the time when this node last ran, so the gap doesn't "+
			"count towards retention yet: check the clock, unless the node was down so long",
			"gap", a.expiry.Gap.Round(time.Minute))
	}
	a.expiryUptime = uptime
}

// saveExpiryLocked saves the expiry clock if the manifest's copy is stale. After a failure the
// previous manifest stays, with which the next start keeps files longer at worst.
func (a *Archive) saveExpiryLocked() {
	interval := saveInterval
	if !a.expiry.GapUntil.IsZero() { // only uptime counts, so a restart loses what wasn't saved
		interval = TrimInterval / 2
	}
	if len(a.files) == 0 || a.since.IsZero() || a.expiry.Time.Sub(a.savedExpiry).Abs() < interval {
		return
	}
	if err := a.writeManifestLocked(); errors.Is(err, disk.ErrSync) {
		_ = a.options.Fail("write "+manifestName, err) // it logs the error
	}
}
