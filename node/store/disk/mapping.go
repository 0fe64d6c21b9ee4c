package disk

import (
	"math"
	"math/bits"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// This file copies scattered ranges of a file from a memory mapping, which saves a system call for each.
//
// A page fault that waits for the disk holds up other goroutines and the garbage collector, while a system call
// doesn't. So only those pages are touched that were in the page cache when the file was mapped. Mapped pages stay a
// part of that cache: the kernel can reclaim them, and neither Go's heap nor the budget of keys counts them.

const (
	// mappingLifetime is how long a cached page is assumed to stay in memory. The file is then unmapped,
	// which also frees its page tables.
	mappingLifetime = time.Minute
	// prefetchStep is how many ranges are prefetched at a time.
	prefetchStep = 32
)

var pageShift = bits.TrailingZeros(uint(os.Getpagesize()))

// A mapper maps a file on demand.
type mapper struct {
	mmap        func(f *os.File, size int) ([]byte, error)
	mincore     func(mapped, resident []byte) error
	majorFaults func() int64 // how many page faults of this process have waited for a disk

	mu      sync.RWMutex // held for reading during a copy, and for writing while current changes
	current atomic.Pointer[mapping]
}

// A mapping has the bytes that a file had when it was mapped.
type mapping struct {
	bytes       []byte // nil if the file can't be mapped
	resident    []byte // a byte for each page, whose lowest bit says that it was in the page cache
	majorFaults int64  // the count of the process when the file was mapped
	expiry      *time.Timer
}

func newMapper() *mapper { return &mapper{mmap: mmap, mincore: mincore, majorFaults: majorFaults} }

func mmap(f *os.File, size int) ([]byte, error) {
	return syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ, syscall.MAP_SHARED)
}

func mincore(mapped, resident []byte) error {
	_, _, errno := syscall.Syscall(syscall.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)),
		uintptr(unsafe.Pointer(&resident[0])))
	if errno != 0 {
		return errno
	}
	return nil
}

func majorFaults() int64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // if a sandbox refuses, the count stays 0
	return int64(usage.Majflt)
}

// ReadCached implements CacheReader.
func (f osFile) ReadCached(ranges []Range) {
	if f.mapper.current.Load() == nil {
		f.startMapping()
	}
	f.mapper.mu.RLock()
	defer f.mapper.mu.RUnlock()
	// After a major fault, the kernel may have evicted more pages, so the mapping rests until it expires.
	if m := f.mapper.current.Load(); m != nil && m.majorFaults == f.mapper.majorFaults() {
		m.copy(ranges)
	}
}

func (f osFile) startMapping() {
	f.mapper.mu.Lock()
	defer f.mapper.mu.Unlock()
	size, err := f.Size() // it fails after Close
	if err != nil || f.mapper.current.Load() != nil {
		return
	}
	m := &mapping{majorFaults: f.mapper.majorFaults()}
	m.bytes, err = f.mapper.mmap(f.File, int(min(size, math.MaxInt32)))
	m.resident = make([]byte, len(m.bytes)>>pageShift+1)
	if err != nil || f.mapper.mincore(m.bytes, m.resident) != nil { // a sandbox may refuse either call
		clear(m.resident)
	}
	m.expiry = time.AfterFunc(mappingLifetime, func() {
		f.mapper.mu.Lock()
		defer f.mapper.mu.Unlock()
		f.mapper.unmapLocked()
	})
	f.mapper.current.Store(m)
}

// Close implements File. It unmaps the file at once, since a mapping keeps the blocks of a removed file in use.
func (f osFile) Close() error {
	f.mapper.mu.Lock()
	defer f.mapper.mu.Unlock()
	f.mapper.unmapLocked()
	return f.File.Close()
}

func (p *mapper) unmapLocked() {
	if m := p.current.Swap(nil); m != nil {
		m.expiry.Stop()
		_ = syscall.Munmap(m.bytes) // it fails only if nothing was mapped
	}
}

// cached returns the mapped bytes of a range, or nil unless all of its pages were in the page cache.
func (m *mapping) cached(r *Range) []byte {
	end := r.Off + int64(len(r.Into))
	if end > int64(len(m.bytes)) {
		return nil
	}
	for page := r.Off >> pageShift; page<<pageShift < end; page++ {
		if m.resident[page]&1 == 0 {
			return nil
		}
	}
	return m.bytes[r.Off:end]
}

// copy fills the ranges that are cached. It stops at a page that faults, because the disk has failed or the file
// was truncated. ReadAt then reports the cause.
func (m *mapping) copy(ranges []Range) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		failure := recover()
		if _, isFault := failure.(interface{ Addr() uintptr }); failure != nil && !isFault {
			panic(failure)
		}
	}()
	for some := range slices.Chunk(ranges, prefetchStep) {
		var sources [prefetchStep][]byte
		for i := range some {
			sources[i] = m.cached(&some[i])
		}
		prefetch(sources[:len(some)])
		for i := range some {
			some[i].Filled = copy(some[i].Into, sources[i]) > 0
		}
	}
}

// prefetch makes the CPU fetch scattered bytes. In so short a loop, it waits for many of them at once.
func prefetch(all [][]byte) {
	var sum byte
	for _, b := range all {
		if len(b) > 0 {
			sum += b[0] + b[len(b)/2] + b[len(b)-1]
		}
	}
	runtime.KeepAlive(sum)
}
