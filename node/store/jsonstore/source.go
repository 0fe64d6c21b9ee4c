package jsonstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/internal/ioerror"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// A source is a file that point-in-time reads search: a segment, or a retained file.
type source struct {
	ident    string // Header.ID
	made     time.Time
	size     int64
	seg      *segment // nil for a retained file
	active   bool     // the segment is being written to
	recent   bool     // one of the last two segments, which may have no version index on disk yet
	retained retention.File
}

func (src *source) name() string {
	if src.seg != nil {
		return src.seg.name()
	}
	return src.retained.Name
}

// validFor reports whether the file is part of the history of the slot that c describes.
func (src *source) validFor(c store.Counts) bool {
	if src.retained.IsBackfill() {
		return src.made.Equal(c.Copied) || src.made.Equal(c.CopiedEarlier)
	}
	return !src.made.Before(c.Dropped)
}

// sources returns the files to search, the oldest first. A query for a key's log begins with the
// oldest versions, so its page is soon full and little is read of the other files. The segments are
// listed before the retained files, so that none is missed: compaction retains a segment before it
// removes it.
func (s *Store) sources() []*source {
	segs, known := s.segments.list(), map[string]bool{}
	for _, seg := range segs {
		known[seg.ident] = true
	}
	all := make([]*source, 0, 2*len(segs))
	for _, f := range s.archive.Files() {
		if ident := f.ID(); !known[ident] {
			all = append(all, &source{ident: ident, made: f.Made, size: f.Size, retained: f})
		}
	}
	for i, seg := range segs {
		all = append(all, &source{ident: seg.ident, made: seg.made, size: seg.size.Load(), seg: seg,
			active: i+1 == len(segs), recent: i+2 >= len(segs)})
	}
	return all
}

// errMoved means that a source was renamed or left history meanwhile. The caller starts over.
var errMoved = errors.New("files have changed meanwhile")

// errWrite marks the error of a function that reads one file and writes another, if the write has failed.
var errWrite = errors.New("write")

// withFile calls read with the open file of a source.
func (s *Store) withFile(src *source, read func(disk.File) error) error {
	if src.seg != nil {
		if err := read(src.seg.file); !errors.Is(err, fs.ErrClosed) {
			return err
		}
		return errMoved
	}
	f, err := s.archive.Open(src.retained.Name)
	if errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(s.archive.MarkLost(src.retained), errMoved)
	}
	if err == nil {
		err = errors.Join(read(f), f.Close())
	}
	switch {
	case err == nil:
		s.archive.ForgetFailures(src.retained)
	case ioerror.IsDiskFault(err) && !errors.Is(err, errWrite):
		return s.readFailed(src.retained, err)
	}
	return err
}

// readFailed handles an I/O error of a retained file. It returns errMoved if history has given the file up, and otherwise
// the error. While the active segment fails too, the fault isn't the file's, and the whole disk may yet recover.
func (s *Store) readFailed(file retention.File, cause error) error {
	segs := s.segments.list()
	if s.Failed() != nil || disk.ReadFull(segs[len(segs)-1].file, make([]byte, 1), 0) != nil {
		s.archive.ForgetFailures(file)
		return cause
	}
	if isLost, err := s.archive.ReadFailed(file); isLost {
		return cmp.Or(err, errMoved)
	}
	return cause
}

// scan reads a source from an offset to its end, and calls fn with the entries of its records.
func (s *Store) scan(ctx context.Context, src *source, from int64,
	fn func(*versionindex.Entry)) error {
	return s.withFile(src, func(f disk.File) error {
		for in := jsonl.NewReader(f, from, src.size).WithoutValues(); ctx.Err() == nil; {
			p, err := in.Next()
			switch {
			case errors.Is(err, io.EOF):
				return nil
			case src.seg == nil && errors.Is(err, io.ErrUnexpectedEOF):
				return s.reportLostLine(src, &p)
			case err != nil:
				return fmt.Errorf("read %s: %w", src.name(), err)
			case p.Off == 0: // the header
			case p.Kind == jsonl.KindForeign:
				return jsonl.ForeignError(src.name(), p.End())
			case !p.HeadOK:
				return s.reportLostLine(src, &p)
			case p.Kind == jsonl.KindRecord:
				versionindex.EntriesOf(&p, fn)
			}
		}
		return ctx.Err()
	})
}

// reportLostLine handles a damaged line whose key is unknown. If it is in a retained file, history
// begins after that file. If it is in a segment, reads fail until compaction has copied the live
// lines and the segment has become a retained file.
func (s *Store) reportLostLine(src *source, p *jsonl.Piece) error {
	if src.seg == nil {
		return cmp.Or(s.archive.MarkLost(src.retained), errMoved)
	}
	if !src.seg.damaged.Load() { // otherwise compaction knows, and may have to wait for a repair
		s.reportDamage(src.seg.locate(p))
		s.background.wake()
	}
	return fmt.Errorf("%w: a line of %s at byte %d", store.ErrCorrupt, src.name(), p.Off)
}
