package jsonstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
)

// format is the version of the files that this package reads and writes.
const format = 4

// A header is the first line of a segment.
type header struct {
	Ringkv  string `json:"ringkv"` // "segment"
	Format  int    `json:"format"`
	Node    string `json:"node"`
	Disk    string `json:"disk"`
	From    int    `json:"from"` // it stands for the segments From to Segment
	Segment int    `json:"segment"`
	// its lines are copies, so their places say nothing here
	Compacted bool `json:"compacted"`
	// random, new each time a segment of this number is written
	ID         string         `json:"id"`
	MaxVersion record.Version `json:"max_version"`
	// When it was made, later than all before it. If a slot was dropped since, the file says
	// nothing about its past.
	Made string `json:"made"`
}

// madeForm always takes the same number of bytes.
const madeForm = "2006-01-02T15:04:05.000Z"

// A seal is the last line of a segment. It says that the segment is whole, and that a next one
// exists.
type seal struct {
	Sealed     bool           `json:"sealed"`
	Lines      uint64         `json:"lines"` // between the header and this
	MaxVersion record.Version `json:"max_version"`
}

// ownLine encodes a header or a seal, with a checksum over all bytes before it.
func ownLine(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // strings, numbers and versions can always be encoded
	}
	b = b[:len(b)-1]
	return append(appendSum(b, crc32.Checksum(b, castagnoli)), '\n')
}

// isWhole reports whether the checksum at the end of a line holds for all of it.
func isWhole(raw []byte) bool {
	return len(raw) > sumBytes &&
		hasSum(raw, crc32.Checksum(raw[:len(raw)-sumBytes], castagnoli))
}

// decodeOther reads a line without a head: a seal, what another version wrote, or damage.
func decodeOther(raw []byte) (l line) {
	switch {
	case !isWhole(raw) || strings.HasPrefix(stringOf(raw), `{"ringkv":`): // a header isn't a line
	case strings.HasPrefix(stringOf(raw), `{"sealed":true`) && json.Unmarshal(raw, &l.seal) == nil:
		l.kind, l.headOK, l.ok = kindSealed, true, true
	default:
		l.kind = kindForeign
	}
	return l
}

// foreign is the error for a line that another version wrote, and that ends at that byte.
func foreign(file string, end int64) error {
	return fmt.Errorf("%w (its line before byte %d of %s is unknown here)", store.ErrFormat, end, file)
}

// A segment is one file of lines.
type segment struct {
	id        uint32 // in this process, from 1, never reused
	number    int    // its place in the order of segments, and its name
	from      int    // see header
	ident     string // header.ID
	made      time.Time
	compacted bool
	file      disk.File
	size      atomic.Int64 // where the good lines end
	live      atomic.Int64 // bytes that the index points to
	lines     uint64       // guarded by who appends
	batch     uint64       // the last batch in it; likewise
	sealed    bool         // it is full, and the next one exists
	hinted    int64        // its size when its hint was written, or 0; guarded by maintenance
	damaged   atomic.Bool  // a line was found damaged: compaction is to write the segment anew
	blocked   atomic.Bool  // compaction has to wait until a damaged record was replaced
	recent    recent
	journal   journal
}

func (s *segment) name() string { return segmentName(s.number) }

func segmentName(number int) string { return fmt.Sprintf("segment-%08d.jsonl", number) }
func hintName(number int) string    { return fmt.Sprintf("hint-%08d.bin", number) }

// numberOf returns the number in a name such as segment-00000012.jsonl.
func numberOf(name, prefix, suffix string) (int, bool) {
	digits, found := strings.CutPrefix(name, prefix)
	digits, ended := strings.CutSuffix(digits, suffix)
	n, err := strconv.Atoi(digits)
	return n, found && ended && len(digits) >= 8 && err == nil && n > 0
}

// createSegment makes a file with a header, and syncs it. If it fails, it removes the file.
func (s *Store) createSegment(
	name string, from, number int, compacted bool, made time.Time,
) (*segment, error) {
	h := header{
		Ringkv: "segment", Format: format, Node: s.options.Node, Disk: s.options.Disk,
		From: from, Segment: number, Compacted: compacted, ID: fmt.Sprintf("%016x", rand.Uint64()),
		MaxVersion: s.MaxVersion(), Made: made.Format(madeForm),
	}
	f, err := s.disk.Create(name)
	if err != nil {
		return nil, fmt.Errorf("make %s: %w", name, err)
	}
	seg := &segment{number: number, from: from, ident: h.ID, made: made, compacted: compacted,
		file: f}
	text := ownLine(h)
	if _, err = f.WriteAt(text, 0); err == nil {
		if err = f.Sync(); err != nil {
			err = fmt.Errorf("%w: %w", disk.ErrSync, err)
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make %s: %w", name, err), s.discard(seg, name))
	}
	seg.size.Store(int64(len(text)))
	return seg, nil
}

// discard closes and removes a file that no index points to.
func (s *Store) discard(seg *segment, name string) error {
	return errors.Join(seg.file.Close(), s.disk.Remove(name))
}

// segments are the open segments. Readers don't wait for who changes the list.
type segments struct {
	mu    sync.Mutex                 // held by who changes the list
	byID  atomic.Pointer[[]*segment] // the index is the id; nil if the segment is gone
	order atomic.Pointer[[]*segment] // those that are there, by number
}

func newSegments() *segments {
	s := &segments{}
	s.store([]*segment{nil})
	return s
}

// get returns the segment of that id, nil if it is gone.
func (s *segments) get(id uint32) *segment {
	all := *s.byID.Load()
	if int(id) >= len(all) {
		return nil
	}
	return all[id]
}

// list returns the segments in order.
func (s *segments) list() []*segment { return *s.order.Load() }

// store makes byID the list. Ids are never reused, so it grows, and list must not walk it.
func (s *segments) store(byID []*segment) {
	order := slices.DeleteFunc(slices.Clone(byID), func(seg *segment) bool { return seg == nil })
	slices.SortFunc(order, func(a, b *segment) int { return a.number - b.number })
	s.byID.Store(&byID)
	s.order.Store(&order)
}

// add makes in readable under an id of its own.
func (s *segments) add(in *segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	byID := append(slices.Clone(*s.byID.Load()), in)
	in.id = uint32(len(byID) - 1)
	s.store(byID)
}

// remove takes segments off the list.
func (s *segments) remove(out ...*segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	byID := slices.Clone(*s.byID.Load())
	for _, o := range out {
		byID[o.id] = nil
	}
	s.store(byID)
}

// addLive tells how many bytes of a segment the index begins or ceases to point to.
func (s *segments) addLive(id uint32, bytes int64) {
	if seg := s.get(id); seg != nil {
		seg.live.Add(bytes)
	}
}

func (s *segments) close() error {
	var errs []error
	for _, seg := range s.list() {
		errs = append(errs, seg.file.Close())
	}
	return errors.Join(errs...)
}

// rotateLocked seals the active segment and begins the next one.
//
// The next one is durable, name included, before the seal is written. The seal is durable before
// the next one gets a record. So a seal without a next segment means that a file is missing.
func (s *Store) rotateLocked() error {
	full := s.active
	number := full.number + 1
	next, err := s.createSegment(segmentName(number), number, number, false, s.clock.next())
	if err != nil {
		return s.refuse(err)
	}
	if err := s.disk.SyncDir(); err != nil {
		return errors.Join(s.fail("sync the directory", err), next.file.Close())
	}
	s.options.At(PointRotateCreated)
	text := ownLine(seal{Sealed: true, Lines: full.lines, MaxVersion: s.MaxVersion()})
	if err := s.appendLocked(text); err != nil {
		if s.Failed() != nil { // the seal may be there, and says that the next segment is
			return errors.Join(err, next.file.Close())
		}
		return errors.Join(err, s.discard(next, next.name()))
	}
	full.sealed = true
	s.options.At(PointRotateSealed)
	s.segments.add(next)
	s.active = next
	if all := s.segments.list(); len(all) > journalSegments {
		all[len(all)-journalSegments-1].journal.drop()
	}
	s.background.wake()
	return nil
}

// refuse returns what Apply says if it can't make a file.
func (s *Store) refuse(err error) error {
	if errors.Is(err, disk.ErrSync) {
		return s.fail("begin a segment", err)
	}
	s.log.Warn("the disk made no new segment", "error", err)
	return fmt.Errorf("%w: %w", store.ErrFull, err)
}
