package disk

import (
	"bytes"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const (
	testBytes = 256 << 10
	farOffset = 128<<10 - 50 // a range that begins here lies in two pages
)

type testFile struct {
	osFile
	t       *testing.T
	content []byte
	faults  int64
}

// allResident overrides the answer of mincore, since the kernel may evict a page at any time.
func allResident(mapped, resident []byte) error {
	err := mincore(mapped, resident)
	copy(resident, bytes.Repeat([]byte{1}, len(resident)))
	return err
}

func newTestFile(t *testing.T) *testFile {
	d, err := OpenOS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	file, err := d.Create("f")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	f := &testFile{osFile: file.(osFile), t: t, content: make([]byte, testBytes)}
	f.mapper.majorFaults = func() int64 { return f.faults }
	f.mapper.mincore = allResident
	rand.NewChaCha8([32]byte{}).Read(f.content)
	if _, err := f.WriteAt(f.content, 0); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f *testFile) read(off int64, n int) {
	f.t.Helper()
	got := make([]byte, n)
	if err := ReadFull(f, got, off); err != nil || !bytes.Equal(got, f.content[off:][:n]) {
		f.t.Fatalf("ReadAt(%d) returns other bytes, or %v", off, err)
	}
}

// expectCached checks whether ReadCached fills 100 bytes at an offset.
func (f *testFile) expectCached(off int64, want bool) {
	f.t.Helper()
	ranges := []Range{{Off: off, Into: make([]byte, 100)}}
	f.ReadCached(ranges)
	if r := ranges[0]; r.Filled != want || (want && !bytes.Equal(r.Into, f.content[off:][:100])) {
		f.t.Fatalf("ReadCached(%d) = %+v, want Filled = %v", off, r, want)
	}
}

func TestOnlyResidentPagesAreCached(t *testing.T) {
	f := newTestFile(t)
	f.mapper.mincore = func(mapped, resident []byte) error {
		err := allResident(mapped, resident)
		resident[farOffset>>pageShift+1] = 0
		return err
	}
	f.expectCached(farOffset-50, true)
	f.expectCached(farOffset, false)
	f.read(farOffset+50, 1)
	f.expectCached(farOffset, true)
}

func TestAMappedFileMayBeWritten(t *testing.T) {
	f := newTestFile(t)
	f.expectCached(farOffset, true)
	f.content = append(f.content, f.content...)
	f.content[farOffset]++
	if _, err := f.WriteAt(f.content, 0); err != nil {
		t.Fatal(err)
	}
	f.read(0, len(f.content))
	f.expectCached(farOffset, true)
	f.expectCached(testBytes-99, false) // the file has grown beyond its mapping
}

func TestWhatEndsCachedReads(t *testing.T) {
	for name, c := range map[string]struct {
		event  func(*testFile)
		unmaps bool
	}{
		"a minute passes":    {func(*testFile) { time.Sleep(mappingLifetime) }, true},
		"the file is closed": {func(f *testFile) { f.Close() }, true},
		"a copy meets an evicted page": {func(f *testFile) {
			f.mapper.majorFaults = func() int64 {
				f.faults++
				return f.faults
			}
			f.expectCached(0, true)
		}, false},
		// The kernel sends SIGBUS, as it does if the disk fails.
		"the file is truncated": {func(f *testFile) { f.Truncate(100) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestFile(t)
				f.expectCached(farOffset, true)
				f.mapper.mincore = func(_, _ []byte) error { return nil } // from now on, no page is resident
				c.event(f)
				synctest.Wait()
				if unmapped := f.mapper.current.Load() == nil; unmapped != c.unmaps {
					t.Errorf("unmapped = %v, want %v", unmapped, c.unmaps)
				}
				f.expectCached(farOffset, false)
			})
		})
	}
}

func TestAFileThatCannotBeMappedIsRead(t *testing.T) {
	f, tries := newTestFile(t), 0
	f.mapper.mmap = func(*os.File, int) ([]byte, error) {
		tries++
		return nil, syscall.EPERM
	}
	for range 3 {
		f.expectCached(farOffset, false)
		f.read(0, testBytes)
	}
	if tries != 1 {
		t.Errorf("mmap was tried %d times, want 1", tries)
	}
}

func TestWithoutMincorePagesAreCachedOnceRead(t *testing.T) {
	f := newTestFile(t)
	f.mapper.mincore = func(_, resident []byte) error {
		resident[0] = 1
		return syscall.EPERM
	}
	f.expectCached(0, false)
	f.read(0, testBytes)
	f.expectCached(0, true)
}
