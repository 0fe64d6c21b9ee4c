package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
)

// A halfCachedFile has the ranges at even offsets in its cache, and one byte that its disk can't read.
type halfCachedFile struct {
	disk.File
	content []byte
	badByte int64
}

func (f halfCachedFile) ReadAt(p []byte, off int64) (int, error) {
	if off <= f.badByte && f.badByte < off+int64(len(p)) {
		return 0, syscall.EIO
	}
	return copy(p, f.content[off:]), nil
}

func (f halfCachedFile) ReadCached(ranges []disk.Range) {
	for i, r := range ranges {
		if r.Off%2 == 0 {
			_, err := f.ReadAt(r.Into, r.Off)
			ranges[i].Filled = err == nil
		}
	}
}

func TestEachLineIsReadOnce(t *testing.T) {
	content := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{}).Read(content)
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		f := halfCachedFile{content: content, badByte: rng.Int64N(3 << 20)}
		lines := make([]sought, rng.IntN(3*maxCachedLines))
		for i := range lines {
			lines[i] = sought{place: i, off: rng.Uint32N(3 << 20), size: 1 + rng.Uint32N(2000)}
			if rng.IntN(100) == 0 {
				lines[i].size = rng.Uint32N(2*readMost) + 1
			}
		}
		calls := make([]int, len(lines))
		readSegmentLines(f, slices.Clone(lines), func(place int, text []byte, err error) bool {
			l := lines[place]
			isBad := int64(l.off) <= f.badByte && f.badByte < l.end()
			if isBad != (err != nil) || (!isBad && !bytes.Equal(text, content[l.off:l.end()])) {
				t.Fatalf("seed %d: %+v has other bytes, or the error %v, with a fault at %d", seed, l, err, f.badByte)
			}
			calls[place]++
			return true
		})
		if i := slices.IndexFunc(calls, func(n int) bool { return n != 1 }); i >= 0 {
			t.Fatalf("seed %d: line %d was delivered %d times", seed, i, calls[i])
		}
	}
}

func TestFaultsOfAMappedSegmentAreErrors(t *testing.T) {
	path := t.TempDir()
	d, err := disk.OpenOS(path)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(d, Options{Node: "n", Disk: "d", Manual: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var batch store.Batch
	for i := range 100 {
		batch.Records = append(batch.Records, record.Record{Key: fmt.Sprint("k", i), Version: record.Version{HLC: 1},
			Value: fmt.Appendf(nil, "value of k%d.", i)})
	}
	var keys []store.Listed
	if err := errors.Join(s.Apply(batch), s.List("", "", func(k store.Listed) bool {
		keys = append(keys, k)
		return true
	})); err != nil {
		t.Fatal(err)
	}
	s.last.parts.Store(nil)
	failures := func() (errs []error) {
		s.Read(keys, func(i int, r record.Record, err error) bool {
			if err != nil {
				errs = append(errs, err)
			} else if string(r.Value) != "value of "+keys[i].Key+"." {
				t.Errorf("%s has %q", keys[i].Key, r.Value)
			}
			return true
		})
		return errs
	}
	if errs := append(failures(), failures()...); errs != nil {
		t.Fatal(errs)
	}

	seg := s.segments.get(keys[0].Place.Segment)
	if _, ok := seg.file.(disk.CacheReader); !ok {
		t.Fatalf("the segment's %T hides the mapping", seg.file)
	}
	content, _ := os.ReadFile(filepath.Join(path, seg.name()))
	if _, err := seg.file.WriteAt([]byte("V"), int64(bytes.Index(content, []byte("value of k7.")))); err != nil {
		t.Fatal(err)
	}
	if errs := failures(); len(errs) != 1 || !errors.Is(errs[0], store.ErrCorrupt) {
		t.Errorf("with one wrong byte, the errors are %v", errs)
	}
	if err := seg.file.Truncate(0); err != nil {
		t.Fatal(err)
	}
	if errs := failures(); len(errs) != len(batch.Records) {
		t.Errorf("without the file's pages, %d of %d reads fail", len(errs), len(batch.Records))
	}
}
