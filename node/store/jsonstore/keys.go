package jsonstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"ringkv/node/store/disk"
)

// The catalog of a full segment is in keys-ID.bin. It stays valid when compaction gives the segment
// another name, and goes with the last file of that ID. If it's missing, it is made again.

const keysPrefix = "keys-"

func keysName(ident string) string { return keysPrefix + ident + ".bin" }

// identOf returns whose catalog the file with that name is.
func identOf(name string) (ident string, ok bool) {
	ident, ours := strings.CutPrefix(name, keysPrefix)
	ident, whole := strings.CutSuffix(ident, ".bin")
	return ident, ours && whole
}

// askKeys asks the catalog on disk. If the error is errCatalog, there is none that can be read.
func (s *Store) askKeys(ctx context.Context, a *answer) (err error) {
	if !s.past.hasKeys(a.in.ident) {
		return errCatalog
	}
	name := keysName(a.in.ident)
	defer func() {
		if errors.Is(err, errCatalog) {
			s.log.Warn("a list of old keys can't be used and is made again",
				"file", name, "error", err)
			s.past.removeKeys(a.in.ident)
		}
	}()
	f, err := s.past.disk.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", errCatalog, err)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	found, err := newSearch(f, size)
	if err != nil {
		return err
	}
	if err = found.ask(ctx, a); found.outdated {
		s.past.outdateKeys(a.in.ident)
	}
	return err
}

const (
	keysEvery = time.Minute
	keysMost  = 16 // files that may be without a catalog for long
)

// writeKeysInTime writes a catalog each minute, so that users notice nothing. It hurries if somebody
// needs one, or if too many are missing.
func (s *Store) writeKeysInTime(ctx context.Context) {
	for asked, more := false, false; ; {
		wait, speed := keysEvery, rate.Limit(compactRate)
		if more && (asked || len(s.lacking()) > keysMost) {
			wait = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-s.background.asked:
			asked = true
		case <-time.After(wait):
		}
		if asked {
			speed = rate.Inf // until it's there, each question reads all of the file
		}
		var err error
		more, err = s.writeKeys(ctx, speed)
		if asked = asked && more; err != nil && s.mayWork(ctx) == nil {
			s.log.Warn("can't write a list of old keys", "error", err)
		}
	}
}

// lacking returns the files that have no catalog, or an outdated one.
func (s *Store) lacking() []*source {
	return slices.DeleteFunc(s.sources(), func(src *source) bool {
		return src.active || s.past.hasCurrentKeys(src.ident)
	})
}

// writeKeys writes the catalog of one file that has none, at so many bytes a second. It returns
// false if there is nothing more to do.
func (s *Store) writeKeys(ctx context.Context, speed rate.Limit) (more bool, err error) {
	s.maintenance.Lock()
	defer s.maintenance.Unlock()
	if err := s.mayWork(ctx); err != nil {
		return false, err
	}
	for _, src := range s.lacking() {
		if !s.past.fits(src.size / 8) { // a guess, which may save a scan
			return false, nil
		}
		pace := rate.NewLimiter(speed, copySync)
		keys, read := newSorter(src.size), 0
		err := s.scan(ctx, src, 0, func(c *change) {
			keys.add(c)
			if read += int(c.length); read >= copyStep {
				_ = pace.WaitN(ctx, copyStep) // scan looks at ctx, too
				read = 0
			}
		})
		switch {
		case s.mayWork(ctx) != nil:
			return false, s.mayWork(ctx)
		case errors.Is(err, errMoved):
			return true, nil
		case err != nil:
			s.log.Warn("can't list the old keys of a file", "file", src.name(), "error", err)
			continue
		}
		text := keys.catalog()
		if !s.past.fits(int64(len(text))) {
			return false, nil
		}
		more, err = s.past.writeKeys(ctx, src.ident, text, pace)
		if more && src.seg != nil {
			src.seg.journal.drop()
		}
		s.past.trim()
		return more, err
	}
	return false, nil
}

// writeKeys writes a catalog in steps, so that no sync of a writer waits for all of it. If there is
// no room, it leaves the file out.
func (p *oldFiles) writeKeys(ctx context.Context, ident string, text []byte, pace *rate.Limiter) (
	wrote bool, err error,
) {
	temp := keysName(ident) + disk.TempSuffix
	f, err := p.disk.Create(temp)
	if err == nil {
		err = errors.Join(writeSteps(ctx, f, text, pace), f.Close())
	}
	if err == nil {
		err = p.disk.Rename(temp, keysName(ident))
	}
	switch {
	case err == nil:
		p.mu.Lock()
		defer p.unlock()
		p.bytes += int64(len(text)) - p.keys[ident]
		p.keys[ident] = int64(len(text))
		delete(p.outdated, ident)
		return true, nil
	case errors.Is(err, disk.ErrSync):
		return false, p.fail("write "+temp, err)
	case ctx.Err() == nil:
		p.log.Warn("can't write a list of old keys: to find old values takes longer", "file", temp,
			"error", err)
	}
	_ = p.disk.Remove(temp) // if this fails, the next start does it
	return false, ctx.Err()
}

func writeSteps(ctx context.Context, f disk.File, text []byte, pace *rate.Limiter) error {
	for off, n := 0, 0; off < len(text); off += n {
		n = min(len(text)-off, copySync)
		if err := pace.WaitN(ctx, n); err != nil {
			return err
		}
		if _, err := f.WriteAt(text[off:off+n], int64(off)); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return fmt.Errorf("%w: %w", disk.ErrSync, err)
		}
	}
	return nil
}

func (p *oldFiles) loadKeysLocked(ident string) {
	if f, err := p.disk.Open(keysName(ident)); err == nil {
		p.keys[ident], _ = f.Size() // 0 is none
		p.bytes += p.keys[ident]
		_ = f.Close()
	}
}

func (p *oldFiles) hasKeys(ident string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.keys[ident] > 0
}

func (p *oldFiles) hasCurrentKeys(ident string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.keys[ident] > 0 && !p.outdated[ident]
}

// outdateKeys has a catalog of an earlier release written again. It stays in use until then.
func (p *oldFiles) outdateKeys(ident string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.keys[ident] > 0 {
		p.outdated[ident] = true
	}
}

// fits reports whether there is room for another catalog. Old files make room, but catalogs are
// worth nothing without them. So they get half of what there may be.
func (p *oldFiles) fits(size int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.keys {
		size += n
	}
	return p.history > 0 && size <= p.limitLocked()/2
}

func (p *oldFiles) removeKeys(ident string) {
	p.mu.Lock()
	defer p.unlock()
	p.removeKeysLocked(ident)
}

func (p *oldFiles) removeKeysLocked(ident string) {
	if p.keys[ident] == 0 {
		return
	}
	if err := p.disk.Remove(keysName(ident)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.log.Warn("can't remove a list of old keys", "file", keysName(ident), "error", err)
		return
	}
	p.bytes -= p.keys[ident]
	delete(p.keys, ident)
	delete(p.outdated, ident)
}

func (p *oldFiles) removeAllKeysLocked() {
	for ident := range p.keys {
		p.removeKeysLocked(ident)
	}
}

// sweepKeys removes the catalogs of files that are gone.
func (p *oldFiles) sweepKeys(segs []*segment) {
	p.mu.Lock()
	defer p.unlock()
	known := map[string]bool{}
	for _, seg := range segs {
		known[seg.ident] = true
	}
	for _, f := range p.files {
		known[f.ident()] = true
	}
	for ident := range p.keys {
		if !known[ident] {
			p.removeKeysLocked(ident)
		}
	}
}
