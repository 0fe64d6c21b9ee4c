// Package faulty does fault injection for tests, with a disk in memory. Any call fails if a test
// says so. If its power is cut, the disk forgets what wasn't synced. A test can copy it at any
// moment, to see what a crash there would leave. It can have a capacity, and run full.
//
// Start reading at Before, Clone, PowerCut and Resize.
package faulty

import (
	"fmt"
	"io/fs"
	"maps"
	"sync"

	"ringkv/node/store/disk"
)

// An Op is one call that a disk is about to do.
type Op struct {
	N    int    // counted from 1 over the whole disk
	Kind string // the method in small letters, without "At"
	Name string // the name under which the file was opened
	Len  int    // bytes read or written
}

// Changes reports whether the call changes what is on the disk, or makes a change durable.
func (o Op) Changes() bool {
	switch o.Kind {
	case "create", "rename", "link", "remove", "syncdir", "write", "truncate", "sync":
		return true
	}
	return false
}

// Short is a fault that lets the first N bytes of a read or a write pass before it fails with Err.
type Short struct {
	N   int
	Err error
}

func (s *Short) Error() string { return fmt.Sprintf("after %d bytes: %v", s.N, s.Err) }

// Unwrap returns Err.
func (s *Short) Unwrap() error { return s.Err }

// A Disk is a disk.Disk in memory. The zero value is not usable; call New.
type Disk struct {
	mu      sync.Mutex // guards everything below, and the files
	names   map[string]*inode
	durable map[string]*inode // what SyncDir made durable
	pending []dirChange       // changes of names since the last SyncDir
	count   int
	before  func(Op) error

	size     int64          // see Resize
	occupied int64          // see Occupy
	handles  map[*inode]int // open files, which take space even without a name
}

// An inode is a file's content apart from its name.
type inode struct {
	data    []byte // as a reader sees it
	synced  []byte // as it is after a power cut
	pending []change
}

// A change is a write that isn't durable yet, or a truncation when data is nil.
type change struct {
	off  int64
	data []byte
}

// A dirChange is a change of names. The name from is gone. The name to has the inode, or is gone
// too if there is none.
type dirChange struct {
	from, to string
	ino      *inode
}

// New returns an empty disk.
func New() *Disk {
	return &Disk{names: map[string]*inode{}, durable: map[string]*inode{}, handles: map[*inode]int{}}
}

// Before sets a function that is called before each operation. If it returns an error, the
// operation fails with that and changes nothing. A Short lets a part pass. The function may block,
// and may copy the disk.
func (d *Disk) Before(f func(Op) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.before = f
}

// OpenFiles returns how many different files are open.
func (d *Disk) OpenFiles() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.handles)
}

func (d *Disk) op(o Op) error {
	d.mu.Lock()
	d.count++
	o.N = d.count
	before := d.before
	d.mu.Unlock()
	if before == nil {
		return nil
	}
	return before(o)
}

func (d *Disk) changeLocked(c dirChange) {
	c.apply(d.names)
	d.pending = append(d.pending, c)
}

func (c dirChange) apply(names map[string]*inode) {
	if c.from != "" {
		delete(names, c.from)
	}
	if c.ino == nil {
		delete(names, c.to)
		return
	}
	names[c.to] = c.ino
}

// Create implements disk.Disk.
func (d *Disk) Create(name string) (disk.File, error) {
	if err := d.op(Op{Kind: "create", Name: name}); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	ino := &inode{}
	d.changeLocked(dirChange{to: name, ino: ino})
	d.handles[ino]++
	return &file{d: d, name: name, ino: ino}, nil
}

// Open implements disk.Disk.
func (d *Disk) Open(name string) (disk.File, error) {
	if err := d.op(Op{Kind: "open", Name: name}); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	ino := d.names[name]
	if ino == nil {
		return nil, fmt.Errorf("open %s: %w", name, fs.ErrNotExist)
	}
	d.handles[ino]++
	return &file{d: d, name: name, ino: ino}, nil
}

// Rename implements disk.Disk.
func (d *Disk) Rename(from, to string) error {
	if err := d.op(Op{Kind: "rename", Name: to}); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	ino := d.names[from]
	if ino == nil {
		return fmt.Errorf("rename %s: %w", from, fs.ErrNotExist)
	}
	d.changeLocked(dirChange{from: from, to: to, ino: ino})
	return nil
}

// Link implements disk.Disk.
func (d *Disk) Link(name, second string) error {
	if err := d.op(Op{Kind: "link", Name: second}); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.names[name] == nil:
		return fmt.Errorf("link %s: %w", name, fs.ErrNotExist)
	case d.names[second] != nil:
		return fmt.Errorf("link %s to %s: %w", name, second, fs.ErrExist)
	}
	d.changeLocked(dirChange{to: second, ino: d.names[name]})
	return nil
}

// Remove implements disk.Disk.
func (d *Disk) Remove(name string) error {
	if err := d.op(Op{Kind: "remove", Name: name}); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.names[name] == nil {
		return fmt.Errorf("remove %s: %w", name, fs.ErrNotExist)
	}
	d.changeLocked(dirChange{to: name})
	return nil
}

// List implements disk.Disk.
func (d *Disk) List() ([]string, error) {
	if err := d.op(Op{Kind: "list"}); err != nil {
		return nil, err
	}
	return d.Names(), nil
}

// SyncDir implements disk.Disk.
func (d *Disk) SyncDir() error {
	if err := d.op(Op{Kind: "syncdir"}); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.durable, d.pending = maps.Clone(d.names), nil
	return nil
}
