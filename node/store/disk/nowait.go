package disk

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
)

// ErrWouldWait is the error of a read that may have to wait for the device. It says nothing about the file.
var ErrWouldWait = fmt.Errorf("the read would wait for the disk: %w", syscall.EAGAIN)

// ErrNoWaitUnsupported is the ErrWouldWait of a file that can't tell cached reads from others, as on overlayfs.
var ErrNoWaitUnsupported = fmt.Errorf("RWF_NOWAIT is unsupported: %w", ErrWouldWait)

// A NoWaiter is a File whose reads may wait for a device.
type NoWaiter interface {
	// NoWait returns a reader of the page cache, or nil if the file has no device after all. Each of the reader's
	// errors is or wraps ErrWouldWait. The caller then reads the File, and so learns of any other error.
	NoWait() io.ReaderAt
}

// NoWait returns the result of f.NoWait, or nil if f is no NoWaiter.
func NoWait(f File) io.ReaderAt {
	if waiter, ok := f.(NoWaiter); ok {
		return waiter.NoWait()
	}
	return nil
}

// NoWait implements NoWaiter.
func (f osFile) NoWait() io.ReaderAt { return f.noWait }

// A noWaitReader reads a file with RWF_NOWAIT. Where the platform, the file system or a sandbox refuses that, every
// read counts as one that would wait. It keeps the descriptor because syscall.RawConn would allocate for each read.
type noWaitReader struct {
	pread    func(fd int, p []byte, off int64) (int, error)
	fd       int
	mu       sync.RWMutex // held for reading while fd is in use
	closed   bool         // guarded by mu
	disabled atomic.Bool  // the call was refused
}

func (r *noWaitReader) ReadAt(p []byte, off int64) (int, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.closed {
		return 0, ErrWouldWait
	}
	if r.disabled.Load() {
		return 0, ErrNoWaitUnsupported
	}
	n, err := r.pread(r.fd, p, off)
	switch err {
	case syscall.EOPNOTSUPP, syscall.ENOSYS, syscall.EINVAL, syscall.EPERM:
		r.disabled.Store(true)
		return 0, ErrNoWaitUnsupported
	}
	if err != nil || n < len(p) {
		return 0, ErrWouldWait
	}
	return n, nil
}

// close returns once the descriptor is no longer used, so that the file may be closed.
func (r *noWaitReader) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}
