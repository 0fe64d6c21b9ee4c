package retention

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/node/store/disk"
)

// The manifest, history.json, says since when history is complete. Files up to that time aren't
// needed, and the manifest says so before they are deleted. If it is missing, history begins at the
// next start.
//
// It also lists the later files. A file is listed once its name is durable, and before the segment
// that it stands for is removed. It leaves the list before the archive deletes it. So if a start
// finds a listed file missing or truncated, somebody else did that, and history begins after it.
type manifest struct {
	Since time.Time `json:"complete_since"`
	Began time.Time `json:"began,omitzero"` // Options.Began when the manifest was written
	// Files has the sizes of the files after Since, by name.
	Files map[string]int64 `json:"files,omitempty"`
	// Expiry is missing in the manifests of early releases.
	Expiry expiryClock `json:"expiry_clock,omitzero"`
	// Evicted and Lost only explain Since to operators. Manifests of early releases have neither.
	Evicted Eviction `json:"evicted,omitzero"`
	Lost    Loss     `json:"lost,omitzero"`
	// DataSizes and Allowance raise the size limit: see limit.go. Manifests of early releases have neither.
	DataSizes recentMax `json:"data_sizes,omitempty"`
	Allowance int64     `json:"backfill_allowance_bytes,omitempty"`
}

const (
	manifestName  = "history.json"
	manifestLimit = 64 << 20 // bytes; far more than the names of all files take
)

// readManifest returns the manifest on disk, or nil if there is none that is valid.
func (a *Archive) readManifest(retrier *readRetrier) (*manifest, error) {
	var text []byte
	err := retrier.do(func() (err error) {
		text, err = disk.ReadFile(a.disk, manifestName, manifestLimit)
		return err
	})
	if preventsStart(err) {
		return nil, fmt.Errorf("read %s: %w", manifestName, err)
	}
	var m manifest
	if err != nil || json.Unmarshal(text, &m) != nil {
		return nil, nil
	}
	if !m.Began.Equal(a.options.Began) && m.Since.Before(a.options.Began) {
		return nil, nil
	}
	return &m, nil
}

// applyManifestLocked determines since when history is complete. That is no earlier than the time of
// the last unreadable file.
func (a *Archive) applyManifestLocked(m *manifest, unreadable time.Time) {
	a.since, a.savedSince, a.listed = m.Since, m.Since, m.Files
	a.evicted, a.lost = m.Evicted, m.Lost
	a.expiry, a.savedExpiry = m.Expiry, m.Expiry.Time
	a.dataSizes, a.allowance = m.DataSizes, m.Allowance
	a.peak, a.savedPeak = m.DataSizes.value(), m.DataSizes.value()
	// The clock isn't saved while there are no files. It is stale if a crash came just after the first.
	if n := len(a.files); len(m.Files) == 0 && n > 0 && a.files[n-1].Time.After(m.Since) {
		a.expiry = expiryClock{}
	}
	if unreadable.After(a.since) {
		a.log.Warn("old values can't be read: history begins after them", "until", unreadable)
		a.noteLossLocked(unreadable, asof.UnreadableFile)
		a.since = unreadable
	}
	a.checkListedLocked(m.Files)
	a.clock.Observe(a.since) // new files must be later, or reads would ignore them
}

// checkListedLocked lets history begin after the listed files that are missing or truncated. A file
// may have been linked under a later name since it was listed.
func (a *Archive) checkListedLocked(listed map[string]int64) {
	var last File
	for name, size := range listed {
		want, ok := ParseName(name)
		isThere := func(f File) bool {
			return f.Name >= name && f.Size >= size && f.ID() == want.ID()
		}
		if ok && want.Time.After(last.Time) && !slices.ContainsFunc(a.files, isThere) {
			last = want
		}
	}
	if last.Time.After(a.since) {
		a.log.Warn("old values are missing: history begins after them", "file", last.Name)
		a.noteLossLocked(last.Time, asof.LostFile)
		a.since = last.Time
	}
}

// Begin records that history is complete from now on, unless it has begun already. A new store
// lacks nothing, so its history reaches back the whole retention period.
func (a *Archive) Begin(isNew bool) {
	a.mu.Lock()
	defer a.unlock()
	if !a.since.IsZero() {
		return
	}
	a.since = a.clock.Next()
	if isNew {
		a.since = a.since.Add(-a.options.Period - clockMargin)
	} else if a.lacksManifest {
		a.lost = Loss{a.since, asof.LostFile}
	}
	if err := a.saveManifestLocked(); err != nil {
		a.log.Warn("can't write the manifest of old values", "error", err)
	}
}

// truncateLocked durably records that history up to a time is about to be lost.
func (a *Archive) truncateLocked(upTo time.Time) error {
	if !a.advanceSinceLocked(upTo) {
		return nil
	}
	return a.saveManifestLocked()
}

// advanceSinceLocked lets history begin after a time, and reports whether the manifest has yet to say so.
func (a *Archive) advanceSinceLocked(upTo time.Time) bool {
	if a.since.IsZero() {
		return false
	}
	if upTo.After(a.since) {
		a.since = upTo
	}
	return upTo.After(a.savedSince)
}

// giveUpLocked is truncateLocked for the oldest files, which are about to be deleted. If the manifest lists them all,
// it may stay as it is on a full disk, since a start would notice that they are missing.
func (a *Archive) giveUpLocked(files []File) error {
	if !a.advanceSinceLocked(files[len(files)-1].Time) {
		return nil
	}
	isUnlisted := func(f File) bool { return f.Time.After(a.savedSince) && a.listed[f.Name] == 0 }
	if slices.ContainsFunc(files, isUnlisted) {
		return a.saveManifestLocked()
	}
	return a.updateManifestLocked()
}

// commitLocked makes the names of new files durable, and lists them in the manifest.
func (a *Archive) commitLocked() error {
	if err := a.disk.SyncDir(); err != nil {
		return a.options.Fail("sync the directory", err)
	}
	return a.updateManifestLocked()
}

// updateManifestLocked writes the manifest, if history has begun. On a full disk the previous one stays until a later
// Trim, so it must still be true.
func (a *Archive) updateManifestLocked() error {
	if a.since.IsZero() {
		return nil
	}
	a.manifestIsStale = true
	switch err := a.writeManifestLocked(); {
	case errors.Is(err, disk.ErrSync):
		return a.options.Fail("write "+manifestName, err)
	case disk.IsFull(err):
		return nil
	default:
		return err
	}
}

// saveManifestLocked writes the manifest. On a full disk it removes the manifest instead, which
// needs no room. An error means that the previous manifest may still be there.
func (a *Archive) saveManifestLocked() error {
	if err := a.updateManifestLocked(); err != nil || !a.manifestIsStale {
		return err
	}
	return a.removeManifestLocked()
}

func (a *Archive) writeManifestLocked() error {
	a.advanceExpiryLocked()
	a.samplePeakLocked()
	m := manifest{Since: a.since, Began: a.options.Began, Files: map[string]int64{}, Expiry: a.expiry,
		Evicted: a.evicted, Lost: a.lost, DataSizes: a.dataSizes, Allowance: a.allowance}
	for _, f := range a.files {
		if f.Time.After(a.since) && !f.isTemporary() {
			m.Files[f.Name] = f.Size
		}
	}
	text, err := json.Marshal(m)
	if err == nil {
		err = disk.WriteFile(a.disk, manifestName, append(text, '\n'))
	}
	if err == nil {
		a.savedSince, a.savedExpiry, a.savedPeak = a.since, a.expiry.Time, a.peak
		a.listed, a.manifestIsStale = m.Files, false
	}
	return err
}

// removeManifestLocked removes the manifest durably.
func (a *Archive) removeManifestLocked() error {
	if err := a.disk.Remove(manifestName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := a.disk.SyncDir(); err != nil {
		return a.options.Fail("remove "+manifestName, err)
	}
	a.savedSince, a.listed = time.Time{}, nil
	return nil
}
