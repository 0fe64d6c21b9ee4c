package jsonstore

import (
	"errors"
	"io/fs"
	"time"
)

const (
	trimEvery = 10 * time.Minute
	// Files stay so much longer than Options.History. A clock that ran ahead dates a change too
	// late. Until then, the line before it is needed.
	clockMargin = time.Hour
)

// trim removes files that are too old, and the oldest ones if all take too much room. A jump of the
// clock ages no file: the clock may come back, and the files wouldn't.
func (p *oldFiles) trim() {
	p.mu.Lock()
	defer p.unlock()
	kept := p.history + clockMargin
	oldest, uptime := p.clock.steady().Add(-kept), p.clock.uptime()
	isOld := func(f pastFile) bool { return f.at.Before(oldest) || uptime-f.seen > kept }
	n, left, most := 0, p.bytes, p.limitLocked()
	for ; n < len(p.files) && (left > most || isOld(p.files[n])); n++ {
		left -= p.files[n].size + p.keys[p.files[n].ident()]
	}
	if err := p.removeLocked(n); err != nil {
		p.log.Warn("can't remove old values", "error", err)
	} else if left > most {
		p.removeAllKeysLocked()
	}
}

// limitLocked returns how many bytes there may be.
func (p *oldFiles) limitLocked() int64 { return min(p.most, p.bytes+p.room()) }

// removeLocked removes the n oldest files.
func (p *oldFiles) removeLocked(n int) error {
	if n > 0 {
		if err := p.loseLocked(p.files[n-1].at); err != nil {
			return err
		}
	}
	for ; n > 0; n-- {
		f := p.files[0]
		if err := p.disk.Remove(f.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		p.files, p.bytes = p.files[1:], p.bytes-f.size
		p.removeKeysLocked(f.ident())
	}
	if p.since.IsZero() || p.noted.Equal(p.since) {
		return nil
	}
	return p.noteLocked() // there may be room for it now
}

// removeAll removes the past of a store that is to have none.
func (p *oldFiles) removeAll() {
	p.mu.Lock()
	defer p.unlock()
	p.removeAllKeysLocked()
	// A power cut must not bring it back: a later start that keeps a past would believe it.
	if err := p.removeNoteLocked(); err != nil {
		p.log.Warn("can't remove old values", "error", err)
		return
	}
	for _, f := range p.files {
		if err := p.disk.Remove(f.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			p.log.Warn("can't remove old values", "file", f.name, "error", err)
		}
	}
	p.files, p.extent = nil, extent{}
}
