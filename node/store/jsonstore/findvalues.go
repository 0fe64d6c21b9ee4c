package jsonstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// This file finds the lines of a file that hold an old value of a key, for erasekey.go. It reads a few blocks of the
// file's version index, and only the lines that those name. A file without an index is scanned.

// redactionOf returns what has to happen to a line. A damaged value is dropped if it can be the key's.
func redactionOf(r *erasure.Request, l *jsonl.Line) erasure.Redaction {
	switch {
	case l.Kind != jsonl.KindRecord || !l.HeadOK || l.Dropped:
		return erasure.Redaction{}
	case !l.OK:
		return erasure.Redaction{Drop: r.MayHold(&l.Record)}
	}
	return r.Redact(&l.Record)
}

// findValues calls found with each line that needs a redaction, until that returns false.
func (s *Store) findValues(ctx context.Context, src *source, r *erasure.Request, found func(*jsonl.Piece) (more bool)) error {
	visit := func(p *jsonl.Piece) (more bool) { return redactionOf(r, &p.Line).IsZero() || found(p) }
	if s.archive.HasIndex(src.ident) {
		candidates, err := s.indexedCandidates(ctx, src, r)
		if err == nil {
			return s.withFile(src, func(f disk.File) error { return visitCandidates(ctx, f, candidates, visit) })
		}
		if !isUnusableIndex(err) {
			return err
		}
	}
	return s.withFile(src, func(f disk.File) error {
		for in := jsonl.NewReader(f, 0, src.size); ctx.Err() == nil; {
			p, err := in.Next()
			switch {
			case errors.Is(err, io.EOF):
				return nil
			case src.seg == nil && errors.Is(err, io.ErrUnexpectedEOF):
				return s.reportLostLine(src, &p)
			case err != nil:
				return err
			case p.Off == 0: // the header
			case p.Kind == jsonl.KindForeign:
				return jsonl.ForeignError(src.name(), p.End())
			case !p.HeadOK: // the damaged line may belong to any key
				return s.reportLostLine(src, &p)
			case !visit(&p):
				return nil
			}
		}
		return ctx.Err()
	})
}

// A candidate is a line that may hold an old value, as a version index describes it.
type candidate struct {
	key         string
	off, length uint32
}

func (s *Store) indexedCandidates(ctx context.Context, src *source, r *erasure.Request) (candidates []candidate, err error) {
	f, index, err := s.openIndex(src)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	seen := map[uint32]bool{} // a line with an Origin has two entries
	add := func(e *versionindex.Entry) {
		head := record.Record{Key: e.Key, Version: e.Version, Origin: e.Origin, Deleted: e.Deleted}
		if !e.NoValue && !e.LacksValue() && !seen[e.Off] && r.MayHold(&head) {
			seen[e.Off] = true
			candidates = append(candidates, candidate{strings.Clone(e.Key), e.Off, e.Length})
		}
	}
	for _, keys := range r.Ranges() {
		if err := errors.Join(ctx.Err(), index.EachBetween(keys.First, keys.Last, add)); err != nil {
			return nil, err
		}
	}
	return candidates, nil
}

// visitCandidates reads lines, and calls visit with each until that returns false.
func visitCandidates(ctx context.Context, f disk.File, candidates []candidate, visit func(*jsonl.Piece) bool) error {
	for _, c := range candidates {
		p, err := jsonl.NewReader(f, int64(c.off), int64(c.off)+int64(c.length)).Next()
		if err != nil {
			return fmt.Errorf("read a line at byte %d: %w", c.off, err)
		}
		if !p.HeadOK { // it has gone bad since the index was written, and counts as a damaged old value of that key
			p.Line = jsonl.Line{Kind: jsonl.KindRecord, HeadOK: true,
				Key: c.key, Version: record.Version{HLC: 1}}
		}
		if !visit(&p) || ctx.Err() != nil {
			break
		}
	}
	return ctx.Err()
}
