package jsonstore

import (
	"cmp"
	"io"
	"iter"
	"slices"
	"sync"

	"ringkv/node/store/disk"
)

// This file reads many lines of one file with few system calls, for lists and point-in-time reads.

const (
	// A read costs as much as some 32 KiB more in one that goes on anyway.
	readGap  = 32 << 10
	readMost = 256 << 10 // bytes at a time, unless a single line has more

	// A disk.CacheReader is asked for so many lines at a time. For fewer, it would save too little.
	minCachedLines, maxCachedLines = 8, 256
)

// A sought line is one that is to be read.
type sought struct {
	place     int    // the caller's index for the line
	file      uint32 // the caller's number for its file
	off, size uint32
}

func (l sought) end() int64 { return int64(l.off) + int64(l.size) }

// byFile sorts lines, and yields those of one file at a time.
func byFile(lines []sought) iter.Seq[[]sought] {
	return func(yield func([]sought) bool) {
		slices.SortFunc(lines, func(a, b sought) int { return cmp.Compare(a.file, b.file) })
		for rest := lines; len(rest) > 0; {
			n := 1
			for n < len(rest) && rest[n].file == rest[0].file {
				n++
			}
			if !yield(rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// A lineFunc gets a line, or the error of its read, and reports whether to go on. text is valid during the call only,
// unless it has more than readMost bytes.
type lineFunc func(place int, text []byte, err error) bool

// A lineBuffer has room for what is read at a time.
type lineBuffer struct {
	ranges [maxCachedLines]disk.Range
	text   [readMost]byte
}

var lineBuffers = sync.Pool{New: func() any { return new(lineBuffer) }}

// readSegmentLines is readLines for a file that stays open, so that it is worth mapping.
func readSegmentLines(f io.ReaderAt, lines []sought, fn lineFunc) bool {
	cache, ok := f.(disk.CacheReader)
	if !ok || len(lines) < minCachedLines {
		return readLines(f, lines, fn)
	}
	uncached, more := readCachedLines(cache, lines, fn)
	return more && readLines(f, uncached, fn)
}

// readCachedLines calls fn for the lines that are cached, and returns the others in the memory of lines.
func readCachedLines(cache disk.CacheReader, lines []sought, fn lineFunc) (uncached []sought, more bool) {
	buffer := lineBuffers.Get().(*lineBuffer)
	defer lineBuffers.Put(buffer)
	uncached = lines[:0]
	for len(lines) > 0 {
		ranges, room := buffer.ranges[:0], buffer.text[:]
		for _, l := range lines {
			if len(ranges) == cap(ranges) || int(l.size) > len(room) {
				break
			}
			ranges = append(ranges, disk.Range{Off: int64(l.off), Into: room[:l.size]})
			room = room[l.size:]
		}
		if len(ranges) == 0 { // the line is longer than the buffer
			uncached, lines = append(uncached, lines[0]), lines[1:]
			continue
		}
		cache.ReadCached(ranges)
		for i, r := range ranges {
			if !r.Filled {
				uncached = append(uncached, lines[i])
			} else if !fn(lines[i].place, r.Into, nil) {
				return nil, false
			}
		}
		lines = lines[len(ranges):]
	}
	return uncached, true
}

// readLines calls fn for the lines in any order, and reports whether fn has wanted them all. It reads neighboring
// lines together, and overwrites lines.
func readLines(f io.ReaderAt, lines []sought, fn lineFunc) bool {
	buffer := lineBuffers.Get().(*lineBuffer)
	defer lineBuffers.Put(buffer)
	slices.SortFunc(lines, func(a, b sought) int { return cmp.Compare(a.off, b.off) })
	for len(lines) > 0 {
		start, end, n := int64(lines[0].off), lines[0].end(), 1
		for n < len(lines) && int64(lines[n].off) <= end+readGap && lines[n].end() <= start+readMost {
			end = max(end, lines[n].end())
			n++
		}
		all := slices.Grow(buffer.text[:0], int(end-start))[:end-start]
		errOfAll := disk.ReadFull(f, all, start)
		for _, l := range lines[:n] {
			text, err := all[int64(l.off)-start:][:l.size], errOfAll
			if err != nil && n > 1 { // the fault may lie between the lines
				err = disk.ReadFull(f, text, int64(l.off))
			}
			if !fn(l.place, text, err) {
				return false
			}
		}
		lines = lines[n:]
	}
	return true
}
