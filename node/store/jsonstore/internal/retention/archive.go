package retention

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/node/store/disk"
	"ringkv/node/store/internal/ioerror"
)

// Options configure an Archive. All are required, except that Period and Began may be zero.
type Options struct {
	Disk  disk.Disk
	Clock *Clock
	Log   *slog.Logger
	// Fail is called after a failed sync, which must end all writing. It returns the error to report.
	Fail func(doing string, err error) error
	// Period is how long files are retained. 0 disables history.
	Period time.Duration
	// MaxBytes limits the total size of the retained files and the version indexes.
	MaxBytes int64
	// Room returns how many more bytes they may take. If it is negative, Trim evicts that much.
	Room func() int64
	// Began is since when only programs that keep history have used the disk. A manifest from
	// before then is ignored.
	Began time.Time
}

// An Archive is the set of retained files of one store. It is safe for concurrent use.
type Archive struct {
	options Options
	disk    disk.Disk
	clock   *Clock
	log     *slog.Logger

	mu         sync.Mutex       // guards the fields below, also during disk I/O; see unlock
	files      []File           // sorted by name, and so by time
	indexes    map[string]int64 // sizes of the version indexes, by Header.ID
	outdated   map[string]bool  // the version indexes that are to be rewritten
	savedSince time.Time        // the manifest's complete_since on disk; zero if there is no manifest
	extent

	expiry       expiryClock
	expiryUptime time.Duration // the uptime at which expiry was last advanced
	savedExpiry  time.Time     // expiry.Time in the manifest on disk

	published atomic.Pointer[extent] // a copy of extent that is read without mu
}

type extent struct {
	since time.Time // history is complete since this time; zero if it hasn't begun
	bytes int64     // total size of the files and the version indexes

	evicted Eviction
}

// New returns an empty archive. Call Load, and then Start once the store's segments are open.
func New(o Options) *Archive {
	a := &Archive{options: o, disk: o.Disk, clock: o.Clock, log: o.Log,
		indexes: map[string]int64{}, outdated: map[string]bool{}}
	a.published.Store(&extent{})
	a.clock.Observe(o.Began)
	return a
}

// Extent returns since when history is complete, zero if it hasn't begun, and how many bytes it
// takes. It never waits for the disk.
func (a *Archive) Extent() (since time.Time, bytes int64) {
	e := a.published.Load()
	return e.since, e.bytes
}

// unlock releases mu, and publishes what has changed to Extent.
func (a *Archive) unlock() {
	now := a.extent
	a.published.Store(&now)
	a.mu.Unlock()
}

// Load finds the archive's files among the names in the directory. It changes nothing on disk. A
// file that can't be read shortens history, but is no reason not to start. A transient error is one.
func (a *Archive) Load(names []string) error {
	a.mu.Lock()
	defer a.unlock()
	var unreadable time.Time // of the last file without a header, whose valid slots are unknown
	for _, name := range names {
		if id, ok := parseIndexName(name); ok {
			a.loadIndexLocked(id)
		}
		f, ok := ParseName(name)
		if !ok {
			continue
		}
		if err := f.inspect(a.disk); ioerror.IsTransient(err) {
			return fmt.Errorf("read %s: %w", name, err)
		}
		if f.Made.IsZero() {
			unreadable = f.Time
		}
		f.seen = a.clock.uptime()
		a.clock.Observe(f.Time)
		a.files, a.bytes = append(a.files, f), a.bytes+f.Size
	}
	return a.loadManifestLocked(unreadable)
}

// Start resumes where the last process stopped. If history is disabled, it deletes all of it.
// existing names any file on the disk, with which it tests for hard links. segments has the header
// IDs of the store's segments.
func (a *Archive) Start(existing string, segments map[string]bool) {
	if a.options.Period == 0 {
		a.removeAll()
		return
	}
	a.checkLinks(existing)
	a.SweepIndexes(segments)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.advanceExpiryLocked() // before any file is dated by a clock that may be wrong
}

// checkLinks logs a warning if the file system has no hard links. Compaction then goes on without
// retaining anything.
func (a *Archive) checkLinks(existing string) {
	probe := manifestName + disk.TempSuffix
	err := a.disk.Link(existing, probe)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) {
		a.log.Warn("this file system has no hard links, so the node keeps no old values: use "+
			"another one, or switch the history off", "error", err)
	}
	_ = a.disk.Remove(probe) // if this fails, the next write of the manifest does it
}

// A Segment is a file that compaction is about to replace.
type Segment struct {
	Name   string
	Number int
	ID     string    // Header.ID
	Made   time.Time // Header.Made
	Size   int64
	// Extract, if there is one, is retained in place of the segment.
	Extract *Extract
}

// An Extract is a file with only the old values of a segment.
type Extract struct {
	ID string // the extract's own Header.ID
	// WriteTo passes the text to write, in parts that are synced one by one.
	WriteTo func(write func([]byte) error) error
}

// Retain adds segments to the archive. When it returns nil, the retained files are durable and the
// segments may be replaced. If a segment can't be retained, its old values are lost: history then
// begins now, and compaction may still go on.
func (a *Archive) Retain(segments []Segment) error {
	if a.options.Period == 0 || len(segments) == 0 {
		return nil
	}
	at := a.clock.Next()
	var stale []string
	for _, seg := range segments {
		f, err := a.keep(seg, at)
		if errors.Is(err, disk.ErrSync) {
			return a.options.Fail("write "+f.Name, err)
		}
		if ioerror.IsTransient(err) { // compaction tries again
			return err
		}
		if err != nil {
			a.log.Warn("can't retain old values for history", "file", seg.Name, "error", err)
			return a.truncate(at)
		}
		if old := a.add(f); old != "" {
			stale = append(stale, old)
		}
	}
	a.mu.Lock()
	defer a.unlock()
	if err := a.commitLocked(); err != nil {
		return err
	}
	for _, name := range stale {
		_ = a.disk.Remove(name) // if this fails, the link expires like any other
	}
	return nil
}

// keep makes the retained file of a segment: its extract, or else a link, which needs no room.
func (a *Archive) keep(seg Segment, at time.Time) (File, error) {
	if x := seg.Extract; x != nil {
		f := File{Name: fileName(at, seg.Number, x.ID), Time: at, Made: seg.Made}
		err := a.writeExtract(&f, x)
		if err == nil || errors.Is(err, disk.ErrSync) {
			return f, err
		}
	}
	f := File{Name: fileName(at, seg.Number, seg.ID), Time: at, Made: seg.Made, Size: seg.Size}
	return f, a.EvictingDisk().Link(seg.Name, f.Name)
}

// writeExtract writes the file f, and sets its size. It evicts nothing, and leaves nothing after an error.
func (a *Archive) writeExtract(f *File, x *Extract) error {
	name := f.Name + disk.TempSuffix
	temp, err := a.disk.Create(name)
	if err != nil {
		return err
	}
	err = x.WriteTo(func(text []byte) error {
		if _, err := temp.WriteAt(text, f.Size); err != nil {
			return err
		}
		f.Size += int64(len(text))
		if err := temp.Sync(); err != nil {
			return fmt.Errorf("%w: %w", disk.ErrSync, err)
		}
		return nil
	})
	err = errors.Join(err, temp.Close())
	if err == nil {
		err = a.disk.Rename(name, f.Name)
	}
	if err != nil {
		_ = a.disk.Remove(name) // if this fails, the next start does it
	}
	return err
}

// add registers a file that has just been made. If a crash interrupted an earlier compaction, the
// file still has a link from then. add returns that name, or "" if there is none.
func (a *Archive) add(f File) (stale string) {
	a.mu.Lock()
	defer a.unlock()
	same := func(old File) bool { return old.ID() == f.ID() }
	if i := slices.IndexFunc(a.files, same); i >= 0 {
		stale = a.files[i].Name
		a.bytes -= a.files[i].Size
		a.files = slices.Delete(a.files, i, i+1)
	}
	f.seen = a.clock.uptime()
	a.files, a.bytes = append(a.files, f), a.bytes+f.Size
	return stale
}

// Files returns the files that reads must search, the oldest first. It leaves out unfinished
// backfills, and files up to the time since which history is complete: their neighbours may be gone.
func (a *Archive) Files() []File {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.files), func(f File) bool {
		return a.since.IsZero() || !f.Time.After(a.since) || f.isTemporary()
	})
}

// Open opens a retained file or a version index for reading. It never evicts anything.
func (a *Archive) Open(name string) (disk.File, error) { return a.disk.Open(name) }
