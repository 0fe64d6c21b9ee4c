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
// doesn't. So only those pages are touched that mincore(2) has found in the page cache, or that ReadAt has read since.
// Mapped pages stay a part of that cache: the kernel can reclaim them, and neither Go's heap nor the budget of keys
// counts them.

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
	bytes    []byte          // nil if the file can't be mapped
	resident []atomic.Uint64 // a bit for each page that is likely to be in the page cache
	expiry   *time.Timer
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

// ReadAt implements File.
func (f osFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if m := f.mapper.current.Load(); m != nil && n > 0 {
		end := min(off+int64(n), int64(len(m.bytes)))
		for page := off >> pageShift; page<<pageShift < end; page++ {
			m.resident[page/64].Or(1 << (page % 64))
		}
	}
	return n, err
}

// ReadCached implements CacheReader.
func (f osFile) ReadCached(ranges []Range) {
	if f.mapper.current.Load() == nil {
		f.startMapping()
	}
	f.mapper.mu.RLock()
	defer f.mapper.mu.RUnlock()
	m := f.mapper.current.Load()
	if m == nil || m.bytes == nil {
		return
	}
	faults := f.mapper.majorFaults()
	m.copy(ranges)
	if f.mapper.majorFaults() != faults { // the kernel has evicted a page, and probably others too
		f.mapper.findResident(m)
	}
}

// findResident asks the kernel which pages are cached. If a sandbox refuses that, no page counts until it is read.
func (p *mapper) findResident(m *mapping) {
	pages := make([]byte, 64*len(m.resident))
	if p.mincore(m.bytes, pages) != nil {
		clear(pages)
	}
	for i := range m.resident {
		var word uint64
		for bit, state := range pages[64*i:][:64] {
			word |= uint64(state&1) << bit
		}
		m.resident[i].Store(word)
	}
}

func (f osFile) startMapping() {
	f.mapper.mu.Lock()
	defer f.mapper.mu.Unlock()
	size, err := f.Size() // it fails after Close
	if err != nil || f.mapper.current.Load() != nil {
		return
	}
	m := new(mapping)
	if mapped, err := f.mapper.mmap(f.File, int(min(size, math.MaxInt32))); err == nil {
		m.bytes, m.resident = mapped, make([]atomic.Uint64, (len(mapped)>>pageShift)/64+1)
		f.mapper.findResident(m)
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
	f.noWait.close()
	return f.File.Close()
}

func (p *mapper) unmapLocked() {
	if m := p.current.Swap(nil); m != nil {
		m.expiry.Stop()
		_ = syscall.Munmap(m.bytes) // it fails only if nothing was mapped
	}
}

// cached returns the mapped bytes of a range, or nil unless all of its pages count as resident.
func (m *mapping) cached(r *Range) []byte {
	end := r.Off + int64(len(r.Into))
	if end > int64(len(m.bytes)) {
		return nil
	}
	for page := r.Off >> pageShift; page<<pageShift < end; page++ {
		if m.resident[page/64].Load()&(1<<(page%64)) == 0 {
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
