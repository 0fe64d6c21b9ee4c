package reserve

import (
	"bytes"
	"compress/flate"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/node/store/disk"
)

// A zfsDisk is a real directory whose files answer fallocate as OpenZFS does, by becoming sparse.
type zfsDisk struct {
	*disk.OS
	room int64 // how long a file may become
}

type zfsFile struct {
	disk.File
	disk.BlockCounter
	disk *zfsDisk
}

func (d *zfsDisk) Create(name string) (disk.File, error) {
	f, err := d.OS.Create(name)
	if err != nil {
		return nil, err
	}
	return zfsFile{f, f.(disk.BlockCounter), d}, nil
}

func (f zfsFile) Allocate(off, n int64) error {
	if off+n > f.disk.room {
		return syscall.ENOSPC
	}
	return f.Truncate(off + n)
}

func TestTheReserveHasBlocksWhereFallocateMakesNone(t *testing.T) {
	tier.CI(t)
	const size = 2 * maxWritten
	dir := t.TempDir()
	files, err := disk.OpenOS(dir)
	if err != nil {
		t.Fatal(err)
	}
	d := &zfsDisk{OS: files, room: 2 * size}
	r := New(d)
	defer r.Close()
	refill := func(times int) {
		t.Helper()
		for range times {
			before := r.Held()
			if err := r.Refill(size, d.room-before); err != nil || r.Held()-before > maxWritten+1<<20 {
				t.Fatalf("Refill = %v, and has written %d bytes, which delays a start", err, r.Held()-before)
			}
		}
	}
	if refill(1); r.Full() {
		t.Error("the disk counts as full while the reserve is being written")
	}
	refill(1)
	var stat syscall.Stat_t
	if err := syscall.Stat(filepath.Join(dir, Name), &stat); err != nil || r.Held() != size || stat.Blocks*512 < size {
		t.Fatalf("the reserve holds %d of %d bytes, and takes up %d (%v)", r.Held(), size, stat.Blocks*512, err)
	}
	content, _ := os.ReadFile(filepath.Join(dir, Name))
	var packed bytes.Buffer
	w, _ := flate.NewWriter(&packed, flate.BestSpeed)
	if _, err := w.Write(content[:1<<20]); err != nil || w.Close() != nil || packed.Len() < 1<<20 {
		t.Errorf("a MiB of the reserve compresses to %d bytes (%v)", packed.Len(), err)
	}

	// The refill after a full disk pauses beyond the reserve's size, while it looks for free space.
	if !r.take(Compaction, maxWritten-2<<20) {
		t.Fatal("the reserve gives no room")
	}
	if refill(1); !r.Full() {
		t.Error("the disk no longer counts as full, before free space was found")
	}
	if refill(1); r.Full() || r.Held() != size {
		t.Errorf("with room again, Full = %v, and the reserve holds %d of %d bytes", r.Full(), r.Held(), size)
	}
}
