package retention

import (
	"bytes"
	"syscall"
	"testing"
	"time"

	"ringkv/node/store/disk/faulty"
)

func TestAStartWithAWrongClockExpiresNothing(t *testing.T) {
	for _, ahead := range []time.Duration{8 * day, 3650 * day} {
		n := newNode(t)
		n.retain(3)
		n.restart(ahead)
		n.want("after a start with the clock ahead", 3)
		n.retain(1) // dated by the wrong clock, which it must not confirm
		n.run(2 * day)
		n.restart(time.Minute)
		n.want("after a second start with that clock", 4)
		n.restart(-ahead)
		n.run(4 * day)
		n.want("after 6 days, with the right clock again", 4)
		n.run(2 * day)
		n.want("after 8 days", 1)
	}
}

// After a real downtime, files expire by uptime, summed over restarts. Then the gap counts, so that
// later files aren't kept longer than the period.
func TestFilesExpireAfterALongDowntime(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	n.restart(10 * day)
	for days := 1; days <= 9; days++ {
		if n.run(day); days == 1 {
			n.retain(1)
		}
		n.restart(0)
		switch days {
		case 7:
			n.want("after 7 days of uptime", 4)
		case 8:
			n.want("after 8 days of uptime", 1)
		case 9:
			n.want("8 days after the last file was retained", 0)
		}
	}
}

// A second gap gets a full period of its own.
func TestAWrongClockAfterADowntimeExpiresNothing(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	n.restart(10 * day)
	n.run(5 * day)
	n.retain(1)
	n.restart(365 * day)
	n.run(6 * day)
	n.want("6 days after the last file was retained", 1)
	n.run(2 * day)
	n.want("after 8 days", 0)
}

// A gap that a corrected clock has disproved isn't added when the clock goes wrong again.
func TestADisprovedGapIsNotAdded(t *testing.T) {
	n := newNode(t)
	n.retain(1)
	n.restart(365 * day)
	n.run(time.Hour)
	n.restart(-365*day + 3*time.Hour)
	n.run(5 * day)
	n.retain(1)
	n.restart(365 * day)
	n.run(3 * day)
	n.want("3 days after the last file was retained", 1)
}

// A node that never runs for as long as saveInterval still expires its files.
func TestShortRunsAddUp(t *testing.T) {
	n := newNode(t)
	n.retain(1)
	for range 8 * 24 * 2 {
		n.run(saveInterval / 2)
		n.restart(day)
	}
	n.want("after 8 days of uptime", 0)
}

// Short downtimes count, even on a node that has written nothing for days.
func TestShortDowntimesCount(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	for range 8 * 4 {
		n.run(5 * time.Hour)
		n.restart(time.Hour)
	}
	n.want("after 8 days, of which the node ran for less than 7", 0)
}

// Without an expiry clock in the manifest, the latest time on disk stands in for it.
func TestAnUpgradeWithAWrongClockExpiresNothing(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	text, _, _ := bytes.Cut(n.disk.Bytes(manifestName), []byte(`,"expiry_clock"`))
	n.disk.Put(manifestName, append(text, '}'))
	n.restart(8 * day)
	n.want("after the start", 3)
	n.run(8 * day)
	n.want("after 8 days", 0)
}

func TestTheSizeLimitHoldsWhileTheClockIsDistrusted(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	n.restart(8 * day)
	n.options.MaxBytes = n.files[0].Size
	n.Trim()
	n.want("with room for one file", 1)
}

// Saving the expiry clock is optional, so a full disk is no reason to give up the manifest.
func TestAFullDiskKeepsTheManifest(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	n.disk.Before(func(op faulty.Op) error {
		if op.Kind == "write" {
			return syscall.ENOSPC
		}
		return nil
	})
	n.run(day)
	n.disk.Before(nil)
	n.restart(0)
	n.want("after a day with a full disk", 3)
}
