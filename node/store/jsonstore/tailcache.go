package jsonstore

import (
	"sync/atomic"

	"ringkv/node/store/jsonstore/internal/keydir"
)

// A tailCache holds the lines that were written last. Clients that wait for changes read them next, and so
// does the next write of a busy key. From here they are read without a system call. The scrub bypasses it.
type tailCache struct {
	parts atomic.Pointer[[lastParts]part] // the newest first
}

// A part is some bytes of a segment. Others may come behind them, but they never change.
type part struct {
	at   keydir.Location
	text []byte
}

const (
	lastParts = 4
	partBytes = 1 << 20
	// maxCachedLine is the mean length of a batch's lines up to which they are cached. To copy longer ones costs more than
	// the system call that it may save.
	maxCachedLine = 4 << 10
)

// add takes in what was written at that place. Only one call is under way at a time.
func (l *tailCache) add(seg uint32, off int64, text []byte) {
	if len(text) > partBytes {
		return
	}
	var parts [lastParts]part
	if old := l.parts.Load(); old != nil {
		parts = *old
	}
	last := &parts[0]
	if last.at.Seg != seg || last.end() != off || cap(last.text)-len(last.text) < len(text) {
		free := last.text[len(last.text):] // after a gap, the new part takes what the last one has left
		if cap(free) < len(text) {
			free = make([]byte, 0, partBytes)
		}
		copy(parts[1:], parts[:])
		*last = part{keydir.Location{Seg: seg, Off: uint32(off)}, free}
	}
	last.text = append(last.text, text...)
	l.parts.Store(&parts)
}

func (p *part) end() int64 { return int64(p.at.Off) + int64(len(p.text)) }

// get returns a line, nil if it isn't one of the last. It must be neither changed nor kept.
func (l *tailCache) get(at keydir.Location) []byte {
	parts := l.parts.Load()
	if parts == nil {
		return nil
	}
	for i := range parts {
		p := &parts[i]
		if p.at.Seg == at.Seg && at.Off >= p.at.Off && int64(at.Off)+int64(at.Size) <= p.end() {
			return p.text[at.Off-p.at.Off:][:at.Size]
		}
	}
	return nil
}
