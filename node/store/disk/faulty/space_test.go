package faulty_test

import (
	"math"
	"testing"

	"ringkv/node/store/disk"
	"ringkv/node/store/disk/faulty"
)

func TestADiskRunsFull(t *testing.T) {
	d := faulty.New()
	wantFree := func(when string, of *faulty.Disk, want int64, err error) {
		t.Helper()
		if free, size := of.Space(); free != want || size != 100 || err != nil {
			t.Fatalf("%s: %d of %d bytes are free, %v, want %d of 100", when, free, size, err, want)
		}
	}
	d.Resize(100)
	d.Occupy(30)
	f, err := d.Create("a")
	wantFree("beside another program", d, 70, err)
	if n, err := f.WriteAt(make([]byte, 80), 0); n != 70 || !disk.IsFull(err) {
		t.Fatalf("a write of 80 bytes stores %d, %v, want 70 and ENOSPC", n, err)
	}
	if err := f.Truncate(71); !disk.IsFull(err) {
		t.Fatalf("extending a file on a full disk: %v, want ENOSPC", err)
	}
	_, err = f.WriteAt(make([]byte, 70), 0)
	wantFree("after overwriting", d, 0, err)
	wantFree("after truncating", d, 20, f.Truncate(50))
	wantFree("with a second name", d, 20, d.Link("a", "b"))
	wantFree("without the first name", d, 20, d.Remove("a"))
	wantFree("while a removed file is open", d, 20, d.Remove("b"))
	wantFree("after the process was killed", d.Clone(), 70, nil)
	wantFree("after closing it", d, 70, f.Close())
	d.Occupy(math.MaxInt64)
	wantFree("after the other program took all", d, 0, nil)
	d.Occupy(-math.MaxInt64)
	wantFree("after it gave all back", d, 100, nil)
}
