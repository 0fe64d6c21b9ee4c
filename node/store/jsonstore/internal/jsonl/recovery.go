package jsonl

import (
	"bytes"
	"strings"
)

// A Recovery reads the lines of a segment in order. It tells a batch that a crash has torn from
// damage to lines that were durable.
//
// A batch is written only when the one before it is durable. So a line of batch 8 proves that all
// of batch 7 was durable, and that a line of it that isn't there is lost. But if nothing follows
// batch 8, and it isn't whole, it was torn. It was never acknowledged, and is cut off.
type Recovery struct {
	Batch uint64 // the batch that is being read
	End   int64  // where the last line of that batch ends, so far
	Whole uint64 // the last complete batch
	Start int64  // where the last complete batch begins, if it may not be durable yet
	Good  int64  // where the last complete batch ends
	Lost  int64  // offset at which durable data is missing, -1 if none is

	emit func(Piece) // receives the valid lines, in order
	// of is the number of lines in Batch, and next the one expected. All have come if next > of.
	of, next uint32
	held     []Piece // lines of Batch that haven't been emitted
	damaged  bool    // a value in held is damaged
	// gap is where something is missing or unreadable since the last complete batch, or -1.
	gap int64
}

// NewRecovery begins after a batch that ends at `from`.
func NewRecovery(batch uint64, from int64, emit func(Piece)) *Recovery {
	return &Recovery{
		emit: emit, Batch: batch, Whole: batch, next: 1, End: from, Start: from, Good: from,
		gap: -1, Lost: -1,
	}
}

// Feed takes the next piece of the segment.
func (r *Recovery) Feed(p Piece) {
	switch {
	case p.HeadOK && p.Pos.Batch > r.Batch:
		r.begin(p)
		r.accept(p)
	case p.HeadOK && p.Pos.Batch == r.Batch && p.Pos.Of == r.of && p.Pos.Line >= r.next:
		r.accept(p)
	default: // unreadable, or a line that is here twice
		r.MarkGap(p.Off)
	}
}

// MarkGap records that something is missing or unreadable at an offset.
func (r *Recovery) MarkGap(off int64) {
	if r.gap < 0 {
		r.gap = off
	}
}

// begin goes on to the batch of p: the one before it was durable.
func (r *Recovery) begin(p Piece) {
	follows := p.Pos.Batch == r.Batch+1
	if follows && p.Pos.Line > 1 && r.next > r.of && (r.gap < 0 || r.gap >= r.End) {
		r.MarkGap(r.End) // the gap is the beginning of this batch
		r.Good = r.End
	} else {
		if !follows || p.Pos.Line > 1 {
			r.MarkGap(r.End)
		}
		r.Finish()
		r.gap, r.Good = -1, p.Off
	}
	r.flush()
	r.Batch, r.of, r.next = p.Pos.Batch, p.Pos.Of, 1
	r.Whole, r.Start = r.Batch-1, r.Good
}

// accept takes a line of the present batch.
func (r *Recovery) accept(p Piece) {
	if p.Pos.Line != r.next {
		r.MarkGap(r.End)
	}
	r.next, r.End = p.Pos.Line+1, p.End()
	r.damaged = r.damaged || !p.OK
	r.hold(p)
	if r.next > r.of && r.gap < 0 && !r.damaged {
		r.flush()
		r.Whole, r.Start, r.Good = r.Batch, r.Good, r.End
	}
}

// Finish declares that everything fed so far was durable, so that a gap in it is a loss.
func (r *Recovery) Finish() {
	if r.next <= r.of {
		r.MarkGap(r.End)
	}
	if r.Lost < 0 {
		r.Lost = r.gap
	}
	r.flush()
}

func (r *Recovery) flush() {
	for _, p := range r.held {
		r.emit(p)
	}
	r.held, r.damaged = r.held[:0], false
}

// hold keeps a piece beyond the bytes that it was read from.
func (r *Recovery) hold(p Piece) {
	p.Raw, p.Type, p.Key = nil, "", strings.Clone(p.Key)
	if p.Kind == KindRecord {
		p.OmittedSize, p.Value = p.ValueSize(), nil
	}
	p.Value = bytes.Clone(p.Value)
	r.held = append(r.held, p)
}
