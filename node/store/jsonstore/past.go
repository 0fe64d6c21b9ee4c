package jsonstore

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
)

// Compaction leaves out old lines. So that people can still find them, the files that it replaces
// get a second name, and stay for some days:
//
//	segment-00000002.jsonl ──► past-20261224T140500.123Z-00000002-9f86d081884c7d65.jsonl
//
// The time is that of the compaction. Each line in the file was replaced before, or was copied on.
// So a value can be found for Options.History after it was replaced.

const (
	pastPrefix = "past-"
	pastForm   = "20060102T150405.000Z"
)

// oldFiles are the files of segments that compaction has replaced.
type oldFiles struct {
	disk    disk.Disk
	log     *slog.Logger
	fail    func(doing string, err error) error // of the store
	clock   *clock
	history time.Duration // 0 for none
	began   time.Time     // see Options.HistoryBegan
	most    int64         // bytes
	room    func() int64  // see Options.HistoryRoom

	mu     sync.Mutex       // guards the rest, also while the disk works; see unlock
	files  []pastFile       // in the order of their names, and so of their times
	keys   map[string]int64 // how large keys- files are, by header.ID
	extent                  // of both
	noted  time.Time        // what history.json says; zero if that is missing
	shown  atomic.Pointer[extent]

	outdated map[string]bool // those of keys that are to be written again
}

type extent struct {
	since time.Time // the past is complete since then; zero if it hasn't begun
	bytes int64
}

func newPast(s *Store) *oldFiles {
	p := &oldFiles{disk: s.disk, log: s.log, fail: s.fail, clock: s.clock, history: s.options.History,
		began: s.options.HistoryBegan, most: s.options.HistoryBytes,
		room: s.options.HistoryRoom, keys: map[string]int64{}, outdated: map[string]bool{}}
	p.shown.Store(&extent{})
	p.clock.observe(p.began)
	if p.history > 0 && !s.options.ReadOnly {
		s.disk = roomyDisk{s.disk, p}
	}
	return p
}

// unlock lets Stats see what has changed. That must never wait for the disk.
func (p *oldFiles) unlock() {
	now := p.extent
	p.shown.Store(&now)
	p.mu.Unlock()
}

// load finds out what there is. It changes nothing. What can't be read is no reason not to start.
func (p *oldFiles) load(names []string) {
	p.mu.Lock()
	defer p.unlock()
	var unknown time.Time // up to then, nobody knows for which slots a file counts
	for _, name := range names {
		if ident, ok := identOf(name); ok {
			p.loadKeysLocked(ident)
		}
		f, ok := pastOf(name)
		if !ok {
			continue
		}
		if f.inspect(p.disk); f.made.IsZero() {
			unknown = f.at
		}
		f.seen = p.clock.uptime()
		p.clock.observe(f.at)
		p.files, p.bytes = append(p.files, f), p.bytes+f.size
	}
	p.loadNoteLocked(unknown)
}

// add takes in a file that has just got its name. If a crash came before the end of an earlier
// compaction, the file has another one from then. add returns that, "" if there is none.
func (p *oldFiles) add(f pastFile) (before string) {
	p.mu.Lock()
	defer p.unlock()
	same := func(old pastFile) bool { return old.ident() == f.ident() }
	if i := slices.IndexFunc(p.files, same); i >= 0 {
		before = p.files[i].name
		p.bytes -= p.files[i].size
		p.files = slices.Delete(p.files, i, i+1)
	}
	f.seen = p.clock.uptime()
	p.files, p.bytes = append(p.files, f), p.bytes+f.size
	return before
}

// counting returns the files that count: those up to since don't.
func (p *oldFiles) counting() []pastFile {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.files), func(f pastFile) bool {
		return p.since.IsZero() || !f.at.After(p.since) || f.isCopying()
	})
}

// keepPast gives the files of a run that hold old lines their second names. They have to be durable
// before the run is replaced. If a file can't get one, compaction goes on, and its old lines are
// lost.
func (s *Store) keepPast(run []*segment) error {
	if s.past.history == 0 || len(run) == 0 {
		return nil
	}
	at := s.clock.next()
	var before []string
	for _, seg := range run {
		name := fmt.Sprintf("%s%s-%08d-%s.jsonl", pastPrefix, at.Format(pastForm), seg.number,
			seg.ident)
		if err := s.disk.Link(seg.name(), name); err != nil {
			s.log.Warn("old values aren't kept", "file", seg.name(), "error", err)
			return s.past.lose(at)
		}
		f := pastFile{name: name, at: at, made: seg.made, size: seg.size.Load()}
		if old := s.past.add(f); old != "" {
			before = append(before, old)
		}
	}
	s.past.mu.Lock()
	defer s.past.unlock()
	if err := s.past.syncLocked(); err != nil {
		return err
	}
	for _, name := range before {
		_ = s.past.disk.Remove(name) // if this fails, it goes when its time has come
	}
	return nil
}

// startPast goes on with the past as the last process left it.
func (s *Store) startPast() {
	if s.past.history == 0 {
		s.past.removeAll()
		return
	}
	s.past.checkLinks()
	s.past.sweepKeys(s.segments.list())
	s.beginPast()
}

// beginPast lets the past begin, unless there are segments that are too old for it.
func (s *Store) beginPast() {
	if s.past.history > 0 && !slices.ContainsFunc(s.segments.list(), s.isTooOld) {
		s.past.begin(s.MaxVersion().IsZero())
	}
}

// isTooOld reports whether a segment may have values whose deletion was forgotten without a trace:
// a program wrote to it that keeps no past. Compaction writes it again.
func (s *Store) isTooOld(seg *segment) bool {
	return s.past.history > 0 && seg.made.Before(s.past.began)
}

// checkLinks says so if the file system can't keep a past. Compaction then goes on without.
func (p *oldFiles) checkLinks() {
	probe := historyFile + disk.TempSuffix
	err := p.disk.Link(madeFile, probe)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) {
		p.log.Warn("this file system has no hard links, so the node keeps no old values: use "+
			"another one, or switch the history off", "error", err)
	}
	_ = p.disk.Remove(probe) // if this fails, the next writer of history.json does it
}
