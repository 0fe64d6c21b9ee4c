package jsonstore

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/retention"
)

// If somebody takes old files away while the node is down, or their ends, the past begins after
// them.
func TestAStartMissesOldFiles(t *testing.T) {
	d, o := faulty.New(), small()
	o.HistoryBytes = 1 << 30
	overwrite(t, mustOpen(t, d, o), 200)
	files := pastFiles(d)
	for name, hurt := range map[string]func(d *faulty.Disk, name string){
		"removed": func(d *faulty.Disk, name string) { _ = d.Drop(name) },
		"cut at a line": func(d *faulty.Disk, name string) {
			text := d.Bytes(name)
			d.Put(name, text[:bytes.LastIndexByte(text[:len(text)-1], '\n')+1])
		},
	} {
		for _, n := range []int{1, len(files) / 2, len(files)} {
			hurtDisk := d.Clone()
			for _, file := range files[:n] {
				hurt(hurtDisk, file)
			}
			last, _ := retention.ParseName(files[n-1])
			for range 2 { // the second start knows it, too
				if got := mustOpen(t, hurtDisk, o).Stats().PastSince; !got.Equal(last.Time) {
					t.Errorf("%d of %d files are %s: the past is complete since %v, want %v", n,
						len(files), name, got, last.Time)
				}
			}
		}
	}
}

// A crash at any operation, also while the work of an earlier one is done again, costs nothing of
// the past. If a file is gone then that is needed, the next start knows.
func TestCrashesKeepTheManifestRight(t *testing.T) {
	tier.CI(t)
	rng := rand.New(rand.NewPCG(1, 8))
	d, o := faulty.New(), small()
	o.HistoryBytes = 1 << 30
	since := mustOpen(t, d, o).Stats().PastSince
	cuts, missed := 0, 0
	for range 10 {
		next := d
		s := mustOpen(t, d, o)
		d.Before(func(op faulty.Op) error {
			if !op.Changes() || (op.Kind == "write" && rng.IntN(9) > 0) {
				return nil
			}
			cuts++
			cut := d.PowerCut(faulty.KeepTorn, rng)
			if rng.IntN(9) == 0 {
				next = cut.Clone()
			}
			if got := killed(t, cut.Clone(), o).Stats().PastSince; !got.Equal(since) {
				t.Fatalf("a power cut before %s %s: the past is complete since %v, want %v", op.Kind,
					op.Name, got, since)
			}
			if files := pastFiles(cut); len(files) > 0 {
				gone, _ := retention.ParseName(strings.TrimSuffix(files[rng.IntN(len(files))], ".tmp"))
				_ = cut.Drop(gone.Name)
				s := killed(t, cut, o)
				isThere := slices.ContainsFunc(s.sources(), func(src *source) bool {
					return src.ident == gone.ID()
				})
				if missed++; !isThere && !gone.IsBackfill() && s.Stats().PastSince.Before(gone.Time) {
					t.Fatalf("a power cut before %s %s: nobody misses %s", op.Kind, op.Name, gone.Name)
				}
			}
			return nil
		})
		overwrite(t, s, 30)
		now := time.Now()
		from := now.AddDate(0, 0, -6)
		if _, err := s.KeepPast(t.Context(), from, sequence(oldLines(from, now)[:9], nil)); err != nil {
			t.Fatal(err)
		}
		d.Before(nil)
		d = next
	}
	if t.Logf("%d power cuts, %d files gone", cuts, missed); cuts < 500 || missed < 300 {
		t.Error("so little was tried that it shows nothing")
	}
}

// killed returns a store that was killed once it was open.
func killed(t *testing.T, d *faulty.Disk, o Options) *Store {
	t.Helper()
	s, err := Open(d, o)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.segments.close(); err != nil {
		t.Fatal(err)
	}
	return s
}
