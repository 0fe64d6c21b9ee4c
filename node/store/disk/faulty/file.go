package faulty

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
)

// A file is one open handle.
type file struct {
	d      *Disk
	name   string
	ino    *inode
	closed bool
}

// do asks Before, and then does what, unless the file is closed. So many of o.Len bytes may pass
// before the fault comes.
func (f *file) do(o Op, what func(pass int, fault error)) error {
	o.Name = f.name
	pass, fault := o.Len, f.d.op(o)
	if short := (*Short)(nil); errors.As(fault, &short) {
		pass, fault = min(short.N, o.Len), short.Err
	} else if fault != nil {
		pass = 0
	}
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if f.closed {
		return fmt.Errorf("%s: %w", f.name, fs.ErrClosed)
	}
	what(pass, fault)
	return fault
}

func (f *file) ReadAt(p []byte, off int64) (n int, err error) {
	var end error
	err = f.do(Op{Kind: "read", Len: len(p)}, func(pass int, _ error) {
		n, end = bytes.NewReader(f.ino.data).ReadAt(p[:pass], off)
	})
	return n, cmp.Or(err, end)
}

func (f *file) WriteAt(p []byte, off int64) (n int, err error) {
	var full error
	err = f.do(Op{Kind: "write", Len: len(p)}, func(pass int, _ error) {
		if n = pass; n > 0 {
			var end int64
			end, full = f.growLocked(off + int64(n))
			n = int(max(end-off, 0))
		}
		if n > 0 {
			f.ino.change(change{off, bytes.Clone(p[:n])})
		}
	})
	return n, cmp.Or(err, full)
}

func (f *file) Truncate(size int64) error {
	var full error
	err := f.do(Op{Kind: "truncate"}, func(_ int, fault error) {
		if _, full = f.growLocked(size); fault == nil && full == nil {
			f.ino.change(change{off: size})
		}
	})
	return cmp.Or(err, full)
}

// Sync drops what is pending if it fails, as Linux does. The pages stay readable and count as
// clean, but are never written.
func (f *file) Sync() error {
	return f.do(Op{Kind: "sync"}, func(_ int, fault error) {
		if fault == nil {
			for _, c := range f.ino.pending {
				f.ino.synced = c.apply(f.ino.synced)
			}
		}
		f.ino.pending = nil
	})
}

func (f *file) Size() (size int64, err error) {
	err = f.do(Op{Kind: "size"}, func(int, error) { size = int64(len(f.ino.data)) })
	return size, err
}

func (f *file) Close() error {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if f.closed {
		return fmt.Errorf("%s: %w", f.name, fs.ErrClosed)
	}
	f.closed = true
	if f.d.handles[f.ino]--; f.d.handles[f.ino] == 0 {
		delete(f.d.handles, f.ino)
	}
	return nil
}

func (i *inode) change(c change) {
	i.data = c.apply(i.data)
	i.pending = append(i.pending, c)
}

// apply returns b after the change; b's array may be reused.
func (c change) apply(b []byte) []byte {
	if grown := c.off + int64(len(c.data)) - int64(len(b)); grown > 0 {
		b = append(b, make([]byte, grown)...)
	}
	if c.data == nil {
		return b[:c.off]
	}
	copy(b[c.off:], c.data)
	return b
}
