package jsonstore

import (
	"bytes"
	"strings"
)

// A recovery reads the lines of a segment in order. It tells a batch that a crash has torn from
// damage to lines that were durable.
//
// A batch is written only when the one before it is durable. So a line of batch 8 proves that all
// of batch 7 was durable, and that a line of it that isn't there is lost. But if nothing follows
// batch 8, and it isn't whole, it was torn. It was never acknowledged, and is cut off.
type recovery struct {
	emit func(piece) // gets the lines that count, in order

	batch    uint64 // the batch whose lines are coming
	of, next uint32 // its number of lines, and the next one; all have come if next > of
	held     []piece
	damaged  bool  // a value of held is damaged
	end      int64 // where the last of its lines ends
	// where something is missing or unreadable since the last whole batch, -1 if nothing is
	gap int64

	whole uint64 // the last whole batch
	start int64  // where it begins, if it may not be durable yet
	good  int64  // where it ends
	lost  int64  // where something is missing that was durable, -1 if nothing is
}

// newRecovery begins after a batch that ends at `from`.
func newRecovery(batch uint64, from int64, emit func(piece)) *recovery {
	return &recovery{
		emit: emit, batch: batch, whole: batch, next: 1, end: from, start: from, good: from,
		gap: -1, lost: -1,
	}
}

// feed takes the next piece of the segment.
func (r *recovery) feed(p piece) {
	switch {
	case p.headOK && p.place.batch > r.batch:
		r.begin(p)
		r.accept(p)
	case p.headOK && p.place.batch == r.batch && p.place.of == r.of && p.place.line >= r.next:
		r.accept(p)
	default: // unreadable, or a line that is here twice
		r.noteGap(p.off)
	}
}

func (r *recovery) noteGap(off int64) {
	if r.gap < 0 {
		r.gap = off
	}
}

// begin goes on to the batch of p: the one before it was durable.
func (r *recovery) begin(p piece) {
	follows := p.place.batch == r.batch+1
	if follows && p.place.line > 1 && r.next > r.of && (r.gap < 0 || r.gap >= r.end) {
		r.noteGap(r.end) // the gap is the beginning of this batch
		r.good = r.end
	} else {
		if !follows || p.place.line > 1 {
			r.noteGap(r.end)
		}
		r.finish()
		r.gap, r.good = -1, p.off
	}
	r.flush()
	r.batch, r.of, r.next = p.place.batch, p.place.of, 1
	r.whole, r.start = r.batch-1, r.good
}

// accept takes a line of the present batch.
func (r *recovery) accept(p piece) {
	if p.place.line != r.next {
		r.noteGap(r.end)
	}
	r.next, r.end = p.place.line+1, p.end()
	r.damaged = r.damaged || !p.ok
	r.hold(p)
	if r.next > r.of && r.gap < 0 && !r.damaged {
		r.flush()
		r.whole, r.start, r.good = r.batch, r.good, r.end
	}
}

// finish notes that all so far was durable.
func (r *recovery) finish() {
	if r.next <= r.of {
		r.noteGap(r.end)
	}
	if r.lost < 0 {
		r.lost = r.gap
	}
	r.flush()
}

func (r *recovery) flush() {
	for _, p := range r.held {
		r.emit(p)
	}
	r.held, r.damaged = r.held[:0], false
}

// hold keeps a piece beyond the bytes that it was read from.
func (r *recovery) hold(p piece) {
	p.raw, p.Type, p.Key = nil, "", strings.Clone(p.Key)
	if p.kind == kindRecord {
		p.leftOut, p.Value = p.valueSize(), nil
	}
	p.Value = bytes.Clone(p.Value)
	r.held = append(r.held, p)
}
