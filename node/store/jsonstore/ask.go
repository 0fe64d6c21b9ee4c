package jsonstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/past"
	"ringkv/node/store"
	"ringkv/node/store/disk"
)

// A source is a file that tells of the past: a segment, or one that compaction has replaced.
type source struct {
	ident  string // header.ID
	made   time.Time
	size   int64
	seg    *segment // nil for an old file
	active bool     // it is being written to
	recent bool     // it may not have a catalog on disk yet
	old    pastFile
}

func (src *source) name() string {
	if src.seg != nil {
		return src.seg.name()
	}
	return src.old.name
}

// counts reports whether the file tells of the past of a slot.
func (src *source) counts(c store.Counts) bool {
	if src.old.hasCopies() {
		return src.made.Equal(c.Copied)
	}
	return !src.made.Before(c.Dropped)
}

// sources returns the files that count, the oldest first. A log begins with them, so that its page
// is soon full, and little is read of the others. But the list of segments is taken first:
// compaction gives them their second names before it removes them.
func (s *Store) sources() []*source {
	segs, known := s.segments.list(), map[string]bool{}
	for _, seg := range segs {
		known[seg.ident] = true
	}
	all := make([]*source, 0, 2*len(segs))
	for _, f := range s.past.counting() {
		if ident := f.ident(); !known[ident] {
			all = append(all, &source{ident: ident, made: f.made, size: f.size, old: f})
		}
	}
	for i, seg := range segs {
		all = append(all, &source{ident: seg.ident, made: seg.made, size: seg.size.Load(), seg: seg,
			active: i+1 == len(segs), recent: i+2 >= len(segs)})
	}
	return all
}

// errMoved says that a file has another name meanwhile, or doesn't count any more.
var errMoved = errors.New("files have changed meanwhile")

// with lets read have the file.
func (s *Store) with(src *source, read func(disk.File) error) (err error) {
	if src.seg != nil {
		if err := read(src.seg.file); !errors.Is(err, fs.ErrClosed) {
			return err
		}
		return errMoved
	}
	f, err := s.past.disk.Open(src.old.name)
	if errors.Is(err, fs.ErrNotExist) {
		return s.past.spoil(src.old)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return read(f)
}

// Past implements store.Store. It reads a few blocks of each file's catalog.
func (s *Store) Past(ctx context.Context, q past.Query, counts func(slot int) store.Counts) (
	[]past.Line, *past.Place, error,
) {
	for {
		a := &answer{Query: q, counts: counts}
		lines, err := s.answer(ctx, a)
		switch {
		case s.closed.Load():
			return nil, nil, store.ErrClosed
		case ctx.Err() != nil:
			return nil, nil, ctx.Err()
		case errors.Is(err, errMoved):
			continue
		case err != nil:
			return nil, nil, fmt.Errorf("read old values: %w", err)
		case len(lines) > 0 || a.next == nil || q.Filter != "":
			return lines, a.next, nil
		}
		q.After = *a.next // all that was there was hidden by what came later
	}
}

func (s *Store) answer(ctx context.Context, a *answer) ([]past.Line, error) {
	sources := s.sources()
	if selects := s.selector(&a.Query); selects != nil {
		if err := s.selectKeys(ctx, a, sources, selects); err != nil || a.keys == nil {
			return nil, err
		}
	}
	if err := s.askAll(ctx, a, sources); err != nil {
		return nil, err
	}
	page := a.page()
	if err := s.readValues(ctx, a, page); err != nil {
		return nil, err
	}
	lines := make([]past.Line, len(page))
	for i := range page {
		lines[i] = page[i].Line
	}
	return lines, nil
}

func (s *Store) askAll(ctx context.Context, a *answer, sources []*source) error {
	for _, src := range sources {
		a.in, a.examined = src, 0
		if err := s.ask(ctx, a); err != nil {
			return err
		}
	}
	return nil
}

// ask asks one file. Without a catalog or a journal, it reads the file through.
func (s *Store) ask(ctx context.Context, a *answer) error {
	err := s.askKeys(ctx, a)
	if !errors.Is(err, errCatalog) {
		return err
	}
	if seg := a.in.seg; seg != nil {
		if done, err := seg.recent.askJournal(ctx, s, a); done || err != nil {
			return err
		}
		if a.in.recent {
			return seg.recent.ask(ctx, s, a)
		}
	}
	signal(s.background.asked)
	return s.scan(ctx, a.in, 0, a.add)
}

// readValues reads the lines whose values are wanted, in the order in which they lie on the disk.
func (s *Store) readValues(ctx context.Context, a *answer, page []change) error {
	var all []*change
	for i := range page {
		if c := &page[i]; !c.Deleted && !c.Damaged && a.brings(c) {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *change) int {
		return cmp.Or(strings.Compare(a.in.ident, b.in.ident), cmp.Compare(a.off, b.off))
	})
	for n := 0; len(all) > 0; all = all[n:] {
		for n = 1; n < len(all) && all[n].in == all[0].in; n++ {
		}
		err := s.with(all[0].in, func(f disk.File) error {
			for _, c := range all[:n] {
				if err := errors.Join(ctx.Err(), c.read(f)); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *change) read(f disk.File) error {
	raw := make([]byte, c.length)
	if err := disk.ReadFull(f, raw, int64(c.off)); err != nil {
		return fmt.Errorf("read a line of %s at byte %d: %w", c.in.name(), c.off, err)
	}
	l := decodeLine(raw[:len(raw)-1])
	if !l.ok || l.Key != c.Key {
		c.Damaged = true
		return nil
	}
	c.Type, c.Flags, c.Value = []byte(l.Type), l.Flags, l.Value
	return nil
}
