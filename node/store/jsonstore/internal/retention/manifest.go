package retention

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"ringkv/node/store/disk"
	"ringkv/node/store/internal/ioerror"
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
	// Expiry is missing if an earlier release wrote the manifest. Those releases ignore it.
	Expiry expiryClock `json:"expiry_clock,omitzero"`
	// Evicted only explains Since to operators. Earlier releases ignore it, and leave it out.
	Evicted Eviction `json:"evicted,omitzero"`
}

const (
	manifestName  = "history.json"
	manifestLimit = 64 << 20 // bytes; far more than the names of all files take
)

// loadManifestLocked determines since when history is complete. That is no earlier than the time of
// the last unreadable file.
func (a *Archive) loadManifestLocked(unreadable time.Time) error {
	var m manifest
	text, err := disk.ReadFile(a.disk, manifestName, manifestLimit)
	if ioerror.IsTransient(err) {
		return fmt.Errorf("read %s: %w", manifestName, err)
	}
	if err == nil && json.Unmarshal(text, &m) == nil &&
		(m.Began.Equal(a.options.Began) || !m.Since.Before(a.options.Began)) {
		a.since, a.savedSince, a.evicted = m.Since, m.Since, m.Evicted
		a.expiry, a.savedExpiry = m.Expiry, m.Expiry.Time
		// The clock isn't saved while there are no files. It is stale if a crash came just after the first.
		if n := len(a.files); len(m.Files) == 0 && n > 0 && a.files[n-1].Time.After(m.Since) {
			a.expiry = expiryClock{}
		}
		if unreadable.After(a.since) {
			a.since = unreadable
		}
		a.checkListedLocked(m.Files)
		a.clock.Observe(a.since) // new files must be later, or reads would ignore them
	}
	return nil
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
	if a.since = a.clock.Next(); isNew {
		a.since = a.since.Add(-a.options.Period - clockMargin)
	}
	if err := a.saveManifestLocked(); err != nil {
		a.log.Warn("can't write the manifest of old values", "error", err)
	}
}

// truncate durably records that history up to a time is about to be lost.
func (a *Archive) truncate(upTo time.Time) error {
	a.mu.Lock()
	defer a.unlock()
	return a.truncateLocked(upTo)
}

func (a *Archive) truncateLocked(upTo time.Time) error {
	if a.since.IsZero() {
		return nil
	}
	if upTo.After(a.since) {
		a.since = upTo
	}
	if !upTo.After(a.savedSince) {
		return nil
	}
	return a.saveManifestLocked()
}

// MarkLost records that a reader found a file missing or corrupt, so that history begins after it.
// It does nothing if the archive has itself deleted or renamed the file meanwhile.
func (a *Archive) MarkLost(f File) error {
	a.mu.Lock()
	defer a.unlock()
	if slices.ContainsFunc(a.files, func(o File) bool { return o.Name == f.Name }) {
		a.log.Warn("old values can't be read: history begins after them", "file", f.Name)
		return a.truncateLocked(f.Time)
	}
	return nil
}

// commitLocked makes the names of new files durable, and lists them in the manifest.
func (a *Archive) commitLocked() error {
	if err := a.disk.SyncDir(); err != nil {
		return a.options.Fail("sync the directory", err)
	}
	if a.since.IsZero() {
		return nil
	}
	return a.saveManifestLocked()
}

// saveManifestLocked writes the manifest. On a full disk it removes the manifest instead, which
// needs no room. An error means that the previous manifest may still be there.
func (a *Archive) saveManifestLocked() error {
	switch err := a.writeManifestLocked(); {
	case err == nil, ioerror.IsTransient(err):
		return err
	case errors.Is(err, disk.ErrSync):
		return a.options.Fail("write "+manifestName, err)
	}
	return a.removeManifestLocked()
}

func (a *Archive) writeManifestLocked() error {
	a.advanceExpiryLocked()
	m := manifest{a.since, a.options.Began, map[string]int64{}, a.expiry, a.evicted}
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
		a.savedSince, a.savedExpiry = a.since, a.expiry.Time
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
	a.savedSince = time.Time{}
	return nil
}
