package jsonstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
)

// What other nodes know of the past goes into old files, too:
//
//	past-20261224T140500.123Z-00000000-9f86d081884c7d65.jsonl
//
// Number 0 says that these are copies. The lines in the file were replaced before that time. So it
// goes together with this node's own old files of that age. The copies count for a slot only if its
// state names the time when they were made.
const copiesPart = "-00000000-"

func (f *pastFile) hasCopies() bool { return strings.Contains(f.name, copiesPart) }

// copyAges is how many files of different ages there are, if each has less than a segment.
const copyAges = 8

// copies are files that are being written, with temporary names. They are among the old files
// already. If there is too little room, the oldest of all go.
type copies struct {
	s           *Store
	since, made time.Time
	files       [copyAges]copyFile
}

type copyFile struct {
	name string // empty before the first line
	at   time.Time
	size int64  // on disk
	buf  []byte // what comes behind that
}

// KeepPast implements store.Store.
func (s *Store) KeepPast(
	ctx context.Context, since time.Time, lines iter.Seq2[store.OldLine, error],
) (made time.Time, err error) {
	c := &copies{s: s, since: since, made: s.clock.next()}
	for l, problem := range lines {
		if err = errors.Join(problem, s.mayWork(ctx)); err == nil {
			err = c.add(l)
		}
		if err != nil {
			break
		}
	}
	for i := range c.files {
		if err == nil {
			err = c.flush(&c.files[i])
		}
	}
	if err == nil {
		err = s.past.nameCopies()
	}
	if err != nil {
		s.past.removeCopies()
	}
	s.background.wake() // to write catalogs
	return c.made, err
}

// add adds a line to those that were replaced at about the same time.
func (c *copies) add(l store.OldLine) error {
	age, span := copyAges-1, c.made.Sub(c.since)/copyAges+1
	if !l.Until.IsZero() {
		age = int(max(0, min(l.Until.Sub(c.since)/span, copyAges-1)))
	}
	f := &c.files[age]
	if f.name == "" {
		c.begin(f, c.since.Add(time.Duration(age+1)*span))
	}
	most := c.s.options.SegmentBytes
	if f.buf = appendOld(f.buf, l); int64(len(f.buf)) < min(most, copySync) {
		return nil
	}
	err := c.flush(f)
	if f.size >= most {
		*f = copyFile{buf: f.buf}
	}
	return err
}

func (c *copies) begin(f *copyFile, at time.Time) {
	h := header{Ringkv: "segment", Format: format, Node: c.s.options.Node, Disk: c.s.options.Disk,
		ID: fmt.Sprintf("%016x", rand.Uint64()), MaxVersion: c.s.MaxVersion(),
		Made: c.made.Format(madeForm)}
	f.name = pastPrefix + at.UTC().Format(pastForm) + copiesPart + h.ID + ".jsonl" + disk.TempSuffix
	f.at, f.buf = at, append(f.buf, ownLine(h)...)
}

// appendOld appends a line of the past as the store writes it. If a value is damaged on all nodes,
// so is its line: nobody may take the value before it for the one that is gone.
func appendOld(b []byte, o store.OldLine) []byte {
	l := recordLine(record.Record{Key: o.Key, Version: o.Version, Origin: o.Origin,
		Deleted: o.Deleted, Expires: o.Expires, Type: string(o.Type), Flags: o.Flags, Value: o.Value})
	l.place = place{1, 1, 1}
	if b = l.appendTo(b); o.Damaged {
		copy(b[len(b)-len(`damaged!"}`)-1:], "damaged!") // in place of the checksum
	}
	return b
}

// flush writes what was gathered of a file, unless it had to go meanwhile.
func (c *copies) flush(f *copyFile) error {
	if len(f.buf) == 0 {
		return nil
	}
	p := c.s.past
	defer p.trim()
	p.mu.Lock()
	defer p.unlock()
	if f.size == 0 && f.at.After(p.since) {
		p.files = append(p.files, pastFile{name: f.name, at: f.at, made: c.made, seen: p.clock.uptime()})
		slices.SortFunc(p.files, func(a, b pastFile) int { return strings.Compare(a.name, b.name) })
	}
	i := slices.IndexFunc(p.files, func(o pastFile) bool { return o.name == f.name })
	if i >= 0 {
		if err := p.append(f); err != nil {
			return err
		}
		p.files[i].size += int64(len(f.buf))
		p.bytes += int64(len(f.buf))
	}
	f.size, f.buf = f.size+int64(len(f.buf)), f.buf[:0]
	return nil
}

func (p *oldFiles) append(f *copyFile) (err error) {
	open := p.disk.Open
	if f.size == 0 {
		open = p.disk.Create
	}
	file, err := open(f.name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if _, err := file.WriteAt(f.buf, f.size); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return p.fail("sync "+f.name, err)
	}
	return nil
}

// isCopying reports whether copies are still being written.
func (f *pastFile) isCopying() bool { return strings.HasSuffix(f.name, disk.TempSuffix) }

// nameCopies gives copies their lasting names.
func (p *oldFiles) nameCopies() error {
	p.mu.Lock()
	defer p.unlock()
	for i := range p.files {
		if f := &p.files[i]; f.isCopying() {
			name := strings.TrimSuffix(f.name, disk.TempSuffix)
			if err := p.disk.Rename(f.name, name); err != nil {
				return err
			}
			f.name = name
		}
	}
	return p.syncLocked()
}

// removeCopies removes copies that aren't complete.
func (p *oldFiles) removeCopies() {
	p.mu.Lock()
	defer p.unlock()
	p.files = slices.DeleteFunc(p.files, func(f pastFile) bool {
		if !f.isCopying() {
			return false
		}
		_ = p.disk.Remove(f.name) // if this fails, the next start does it
		p.bytes -= f.size
		return true
	})
}
