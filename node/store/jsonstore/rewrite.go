package jsonstore

import (
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/time/rate"

	"ringkv/hashring/protocol/erasure"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// A rewriter copies the records of retained files to their replacement, for thin.go, purge.go and erasekey.go.
// It holds about
// 1 MiB of lines, and the version index of the new file.
type rewriter struct {
	s       *Store
	out     *retention.Replacement
	pace    *rate.Limiter
	index   versionindex.Builder
	pending []byte // lines that wait for the next flush
	flushed int64  // bytes before them
	dropped int64  // bytes of the values that were left out
	changed bool   // a line was left out or redacted
}

// A redactor says what happens to the value of a line.
type redactor func(*jsonl.Piece) erasure.Redaction

// rewrite replaces adjacent files by one. It leaves out void lines, and applies redact, unless it is nil, to the lines of
// the last file. It returns the size of the dropped values.
func (s *Store) rewrite(ctx context.Context, old []retention.File, redact redactor) (dropped int64, err error) {
	last := old[len(old)-1]
	h := s.newHeader(last.Made) // the time says for which slots the file is valid
	h.Compacted = true
	out, err := s.archive.NewReplacement(old, h.ID)
	if err != nil {
		return 0, err
	}
	w := &rewriter{s: s, out: out, pace: s.historyPace(), pending: jsonl.EncodeMeta(h)}
	if redact == nil { // the lines may be small and many
		w.index = *versionindex.NewBuilder(last.Size)
	}
	for i := 0; i < len(old)-1 && err == nil; i++ {
		err = w.copyFile(ctx, old[i], nil)
	}
	if err == nil {
		err = w.copyFile(ctx, last, redact)
	}
	if err == nil {
		err = w.flush(ctx)
	}
	if err != nil || !w.changed { // the lines that were to be thinned may all be damaged
		out.Abort()
		return 0, err
	}
	s.options.At(PointThinWritten)
	if err := out.Commit(); err != nil {
		return 0, err
	}
	s.options.At(PointThinReplaced)
	return w.dropped, s.keepIndex(ctx, h.ID, w.index.Finish(), w.pace)
}

func (w *rewriter) copyFile(ctx context.Context, file retention.File, redact redactor) error {
	src := &source{made: file.Made, size: file.Size, retained: file}
	return w.s.withFile(src, func(f disk.File) error {
		for in := jsonl.NewReader(pacedReader{ctx, f, w.pace}, 0, src.size); ; {
			p, err := in.Next()
			switch {
			case errors.Is(err, io.EOF):
				return nil
			case err != nil:
				return fmt.Errorf("read %s: %w", src.name(), err)
			case p.Off == 0: // the header
			case p.Kind == jsonl.KindForeign:
				return jsonl.ForeignError(src.name(), p.End())
			case !p.HeadOK:
				return w.s.reportLostLine(src, &p)
			case p.Kind == jsonl.KindRecord && w.s.isVoidKey(src, p.Key):
				w.changed = true
			case p.Kind == jsonl.KindRecord && redact == nil:
				w.add(&p, erasure.Redaction{})
			case p.Kind == jsonl.KindRecord:
				w.add(&p, redact(&p))
			}
			if len(w.pending) >= copySync {
				if err := w.flush(ctx); err != nil {
					return fmt.Errorf("%w: %w", errWrite, err)
				}
			}
		}
	})
}

// add appends a line after its redaction. It changes p to describe the copy.
func (w *rewriter) add(p *jsonl.Piece, redaction erasure.Redaction) {
	from := len(w.pending)
	switch {
	case redaction.Drop:
		w.dropped += int64(len(p.Value))
		w.pending = p.AppendDropped(w.pending, len(p.Value))
		p.Dropped = true
	case redaction.Value != nil:
		p.Value = redaction.Value
		w.pending = p.AppendTo(w.pending)
	default:
		w.pending = append(append(w.pending, p.Raw[:len(p.Raw)-1]...), '\n') // the line end may be damaged
	}
	w.changed = w.changed || !redaction.IsZero()
	p.Off, p.Size = w.flushed+int64(from), len(w.pending)-from
	versionindex.EntriesOf(p, w.index.Add)
}

func (w *rewriter) flush(ctx context.Context) error {
	if err := w.s.mayWork(ctx); err != nil || len(w.pending) == 0 {
		return err
	}
	err := w.out.Append(w.pending)
	w.flushed, w.pending = w.flushed+int64(len(w.pending)), w.pending[:0]
	return err
}
