package jsonstore

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

func (q *quietStore) failReads(name string, err error) {
	q.files.Before(func(op faulty.Op) error {
		if op.Kind == "read" && op.Name == name {
			return err
		}
		return nil
	})
}

func TestAReadErrorDestroysNothing(t *testing.T) {
	for cause, isDamage := range map[error]bool{syscall.EIO: true, syscall.EBADMSG: true, syscall.ENOMEM: false, syscall.EMFILE: false} {
		synctest.Test(t, func(t *testing.T) {
			q := newQuietStore(t, func(*Options) {})
			q.crash(q.options) // it empties the cache
			digest := q.Digest(hashring.SlotOf("key1"))
			q.failReads(segmentName(1), cause)
			q.pass(5 * time.Minute)
			_, _, err := q.Get("key1")
			if st := q.Stats(); err == nil || errors.Is(err, store.ErrCorrupt) != isDamage || (st.Unrepaired > 20) != isDamage {
				t.Errorf("with %v, Get = %v, and %d records are unrepaired", cause, err, st.Unrepaired)
			}
			q.UnmarkOnlyIf(func(int) bool { return false })
			q.files.Before(nil)
			q.pass(2 * time.Minute)
			if _, _, err := q.Get("key1"); (err != nil) != isDamage {
				t.Errorf("after %v, while marks have to stay, Get = %v", cause, err)
			}
			q.UnmarkOnlyIf(func(int) bool { return true })
			q.pass(2 * time.Minute)
			if _, found, err := q.Get("key1"); !found || q.Stats().Unrepaired > 0 || q.Digest(hashring.SlotOf("key1")) != digest {
				t.Errorf("after %v, Get = %v, and Stats = %+v", cause, err, q.Stats())
			}
		})
	}
}

// Each segment is cut in turn. The last ones hold collected tombstones, which hide values in the first.
func TestACutSegmentIsReplaced(t *testing.T) {
	for number := 1; number <= 4; number++ {
		for _, keptPercent := range []int64{0, 10, 75, 99} {
			synctest.Test(t, func(t *testing.T) {
				q := newQuietStore(t, func(*Options) {})
				for i := 0; i < 100; i += 10 {
					key := fmt.Sprint("key", i)
					q.put(key, "")
					if err := q.Forget(hashring.SlotOf(key), q.MaxVersion()); err != nil {
						t.Fatal(err)
					}
				}
				seg := q.segments.list()[number-1]
				if err := seg.file.Truncate(seg.size.Load() * keptPercent / 100); err != nil {
					t.Fatal(err)
				}
				q.pass(5 * time.Minute)
				for i := range 100 {
					if h, _ := q.Head(fmt.Sprint("key", i)); h.Damaged {
						q.put(fmt.Sprint("key", i), "repaired")
					}
				}
				q.pass(time.Second)
				q.crash(q.options)
				for i := range 100 {
					if rec, _, err := q.Get(fmt.Sprint("key", i)); err != nil || rec.Exists() != (i%10 != 0) {
						t.Errorf("with %d %% of segment %d, key%d = %+v, %v", keptPercent, number, i, rec, err)
					}
				}
			})
		}
	}
}

// Each call of a start and of a compaction fails in turn.
func TestATransientErrorShortensNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQuietStore(t, func(o *Options) { o.Manual, o.History = true, day })
		overwrite := func() {
			for i := range 40 {
				q.put(fmt.Sprint("key", i), fmt.Sprintf("%200d", i))
			}
		}
		overwrite()
		if err := q.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
		overwrite()
		want := q.Stats().PastSince
		for n := 1; ; n++ {
			files, fault := q.files.Clone(), &nth{n: n, times: 1, kinds: "open create read link", err: syscall.EMFILE}
			files.Before(fault.before)
			if s, err := Open(files, q.options); err == nil {
				_ = s.Compact(t.Context()) // it may fail
			}
			s, err := Open(files.Clone(), q.options)
			if err != nil {
				t.Fatalf("after call %d has failed: %v", n, err)
			}
			if st := s.Stats(); !st.PastSince.Equal(want) || st.Unrepaired > 0 {
				t.Fatalf("after call %d has failed, Stats = %+v, want history since %v", n, st, want)
			}
			if fault.seen < n {
				return
			}
		}
	})
}
