package disk

import (
	"errors"
	"syscall"
	"testing"
)

func TestNoWaitLeavesAllFailuresToAnOrdinaryRead(t *testing.T) {
	for failure, wantCalls := range map[error]int{nil: 2, syscall.EAGAIN: 2, syscall.EIO: 2,
		syscall.EOPNOTSUPP: 1, syscall.ENOSYS: 1, syscall.EPERM: 1} {
		calls := 0
		r := noWaitReader{pread: func(int, []byte, int64) (int, error) {
			calls++
			return 1, failure
		}}
		for range 2 {
			err := ReadFull(&r, make([]byte, 2), 0)
			if !errors.Is(err, ErrWouldWait) || errors.Is(err, ErrNoWaitUnsupported) != (wantCalls == 1) {
				t.Errorf("a short read with the error %v gives %v", failure, err)
			}
		}
		if calls != wantCalls {
			t.Errorf("%d system calls that fail with %v, want %d", calls, failure, wantCalls)
		}
	}
}

func TestNoWaitReadsCachedBytesOfOpenFiles(t *testing.T) {
	d := &OS{t.TempDir()}
	create := func(text string) File {
		f, err := d.Create(text)
		if err == nil {
			_, err = f.WriteAt([]byte(text), 0)
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	f, got := create("first"), make([]byte, 4)
	var err error
	allocations := testing.AllocsPerRun(10, func() { err = ReadFull(NoWait(f), got, 1) })
	if f.(osFile).noWait.disabled.Load() {
		t.Skip("the temporary directory has no RWF_NOWAIT")
	}
	if err != nil || string(got) != "irst" || allocations != 0 {
		t.Errorf("read %q, %v, with %v allocations", got, err, allocations)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	create("other") // it gets the same descriptor
	if err := ReadFull(NoWait(f), got, 1); err == nil {
		t.Errorf("read %q from a closed file", got)
	}
}
