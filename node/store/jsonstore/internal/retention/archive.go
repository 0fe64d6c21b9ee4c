package retention

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/node/store/disk"
)

// Options configure an Archive. All are required, except that Period, FollowsData and Began may be zero.
type Options struct {
	Disk  disk.Disk
	Clock *Clock
	Log   *slog.Logger
	// Fail is called after a failed sync, which must end all writing. It returns the error to report.
	Fail func(doing string, err error) error
	// Period is how long files are retained. 0 disables history.
	Period time.Duration
	// MaxBytes limits the total size of the retained files and their version indexes.
	MaxBytes int64
	// FollowsData raises that limit with the size of the current keys, and for backfills: see limit.go.
	FollowsData bool
	// Room returns how many more bytes they may take. If it stays negative, Trim evicts that much.
	Room func() int64
	// FreeSpace, if given, is called on a full disk before history is evicted. It reports whether it has freed any.
	FreeSpace func() bool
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

	mu       sync.Mutex       // guards the fields below, also during disk I/O; see unlock
	files    []File           // sorted by name, and so by time
	indexes  map[string]int64 // sizes of the version indexes, by Header.ID
	outdated map[string]bool  // the version indexes that are to be rewritten
	extent

	savedSince      time.Time        // the manifest's complete_since on disk; zero if there is no manifest
	listed          map[string]int64 // the files that the manifest on disk lists
	manifestIsStale bool             // the next Trim has to write the manifest
	lacksManifest   bool             // Load has found files of a history that had begun, and no manifest

	dataSizes  recentMax // the sizes of the current keys
	savedPeak  int64     // the maximum of dataSizes in the manifest on disk
	allowances recentMax // what Options.Room has allowed history and the current keys together

	outages          map[string]outage // the files that can't be read at present, by name
	retainFailsSince *time.Duration    // the uptime at which Retain began to fail; nil while it works

	expiry       expiryClock
	expiryUptime time.Duration // the uptime at which expiry was last advanced
	savedExpiry  time.Time     // expiry.Time in the manifest on disk

	published atomic.Pointer[extent] // a copy of extent that is read without mu

	dataBytes     atomic.Int64 // the last size that NoteDataSize got
	unsampledPeak atomic.Int64 // the largest size that it got since the last sample in dataSizes
}

type extent struct {
	since time.Time // history is complete since this time; zero if it hasn't begun
	peak  int64     // the recent peak size of the current keys
	sizes sizes     // is up to date only in a published extent

	allowance int64 // what backfills have added to the size limit: see allowance.go

	evicted Eviction
	lost    Loss
}

// sizes divides the bytes of the archive's files.
type sizes struct {
	history        int64 // the retained files and their version indexes
	segmentIndexes int64 // the version indexes of segments

	// These are parts of history.
	backfilled        int64 // the files of completed backfills
	backfilledIndexes int64 // their version indexes
	unfinished        int64 // the files of a backfill that is under way
}

func (a *Archive) sizesLocked() (s sizes) {
	for _, size := range a.indexes {
		s.segmentIndexes += size
	}
	for _, f := range a.files {
		index := a.indexes[f.ID()]
		s.history += f.Size + index
		s.segmentIndexes -= index
		switch {
		case f.isTemporary():
			s.unfinished += f.Size
		case f.IsBackfill():
			s.backfilled += f.Size
			s.backfilledIndexes += index
		}
	}
	return s
}

// New returns an empty archive. Call Load, and then Start once the store's segments are open.
func New(o Options) *Archive {
	a := &Archive{options: o, disk: o.Disk, clock: o.Clock, log: o.Log,
		indexes: map[string]int64{}, outdated: map[string]bool{}, outages: map[string]outage{}}
	a.published.Store(&extent{})
	a.clock.Observe(o.Began)
	return a
}

// Extent returns since when history is complete, zero if it hasn't begun, and how many bytes it
// takes. It never waits for the disk.
func (a *Archive) Extent() (since time.Time, bytes int64) {
	e := a.published.Load()
	return e.since, e.sizes.history
}

// Evictable returns how many bytes the archive would free for writes on a full disk: history, and then the version
// indexes of segments. It never waits for the disk.
func (a *Archive) Evictable() int64 {
	s := a.published.Load().sizes
	return s.history + s.segmentIndexes
}

// unlock releases mu, and publishes what has changed to Extent.
func (a *Archive) unlock() {
	a.publishLocked()
	a.mu.Unlock()
}

func (a *Archive) publishLocked() {
	now := a.extent
	now.sizes = a.sizesLocked()
	a.published.Store(&now)
}

// Load finds the archive's files among the names in the directory. It changes nothing on disk. A file that still can't
// be read after loadPatience shortens history, but is no reason not to start.
func (a *Archive) Load(names []string) error {
	a.mu.Lock()
	defer a.unlock()
	var retrier readRetrier
	m, err := a.readManifest(&retrier)
	if err != nil {
		return err
	}
	var unreadable time.Time // of the last file without a header, whose valid slots are unknown
	for _, name := range names {
		if id, ok := parseIndexName(name); ok {
			a.loadIndexLocked(id)
		}
		f, ok := ParseName(name)
		if !ok {
			continue
		}
		inspect := func() error { return f.inspect(a.disk) }
		if m != nil && f.Time.After(m.Since) {
			err = retrier.do(inspect)
		} else { // no read needs the file
			err = inspect()
		}
		if preventsStart(err) {
			return fmt.Errorf("read %s: %w", name, err)
		}
		if f.Made.IsZero() {
			unreadable = f.Time
		}
		f.seen = a.clock.uptime()
		a.clock.Observe(f.Time)
		a.files = append(a.files, f)
	}
	if m != nil {
		a.applyManifestLocked(m, unreadable)
	}
	a.lacksManifest = m == nil && len(a.files) > 0 && !a.files[0].Made.Before(a.options.Began)
	return nil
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
	if lacksLinks(err) {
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
// segments may be replaced. If a segment can't be retained for a lasting cause, its old values are
// lost: history then begins now, and compaction may still go on.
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
		if err != nil {
			return a.retainFailed(seg, at, err)
		}
		if old := a.add(f); old != "" {
			stale = append(stale, old)
		}
	}
	a.mu.Lock()
	defer a.unlock()
	a.retainFailsSince = nil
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
		a.files = slices.Delete(a.files, i, i+1)
	}
	f.seen = a.clock.uptime()
	a.files = append(a.files, f)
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
