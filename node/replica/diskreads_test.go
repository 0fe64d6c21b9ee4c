package replica_test

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore"
)

const seekTime = 10 * time.Millisecond

// A seekingDisk takes seekTime for the first read at each offset.
type seekingDisk struct {
	disk.Disk
	lacksNoWait  bool
	slow, broken atomic.Bool
	cached       sync.Map // by offset
	calls        atomic.Int64
}

type seekingFile struct {
	disk.File
	d      *seekingDisk
	noWait bool
}

func (d *seekingDisk) Open(name string) (disk.File, error) {
	f, err := d.Disk.Open(name)
	return seekingFile{File: f, d: d}, err
}

func (f seekingFile) NoWait() io.ReaderAt { return seekingFile{f.File, f.d, true} }

func (f seekingFile) ReadAt(p []byte, off int64) (int, error) {
	f.d.calls.Add(1)
	_, cached := f.d.cached.Load(off)
	if f.noWait && f.d.lacksNoWait {
		return 0, disk.ErrNoWaitUnsupported
	}
	if f.noWait && !cached {
		return 0, disk.ErrWouldWait
	}
	if !cached && f.d.slow.Load() {
		time.Sleep(seekTime) // fake time
		if f.d.broken.Load() {
			return 0, syscall.EIO
		}
		f.d.cached.Store(off, true)
	}
	return f.File.ReadAt(p, off)
}

// startUncached starts a replica on d, of whose keys only "hot" is cached.
func startUncached(t *testing.T, d *seekingDisk, opt replica.Options, more ...record.Record) *fixture {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	d.Disk = disk.NewMemory()
	st, err := jsonstore.Open(d.Disk, jsonstore.Options{Manual: true})
	check(err)
	check(st.Apply(store.Batch{Records: append(more,
		record.Record{Key: "hot", Version: ver(1), Value: []byte("v")},
		record.Record{Key: "cold", Version: ver(1), Value: []byte("v")},
		record.Record{Key: "marked", Version: ver(1), Ballot: ver(3), Deleted: true})}))
	check(st.Close())
	st, err = jsonstore.Open(d, jsonstore.Options{Manual: true})
	check(err)
	t.Cleanup(func() { check(st.Close()) })
	f := startWith(t, &troubledStore{Store: st}, true, opt)
	f.want(&wire.Request{Op: wire.OpList, Key: "none", Limit: 1}, wire.OK) // sorts the keys
	f.want(f.toSlotOf(wire.OpFence, "marked", ver(2)), wire.OK)
	synctest.Wait()
	d.slow.Store(true)
	f.wantRead("hot", "v")
	return f
}

func (f *fixture) toKey(op wire.Op, key string, ballot record.Version) *wire.Request {
	return &wire.Request{Op: op, ReplicaSet: f.replicas(key), Key: key, Ballot: ballot}
}

func (f *fixture) toSlotOf(op wire.Op, key string, ballot record.Version) *wire.Request {
	return &wire.Request{Op: op, ReplicaSet: f.replicas(key), Slot: hashring.SlotOf(key), Ballot: ballot}
}

func TestRequestsWaitOnlyForTheirOwnDiskReads(t *testing.T) {
	type answer = <-chan wire.Response
	var none record.Version
	for name, begin := range map[string]func(f *fixture) answer{
		"read":           func(f *fixture) answer { return f.send(f.toKey(wire.OpRead, "cold", none)) },
		"prepare":        func(f *fixture) answer { return f.send(f.toKey(wire.OpPrepare, "cold", ver(5))) },
		"write":          func(f *fixture) answer { return f.send(f.request(wire.OpWrite, "marked", ver(5), "w")) },
		"repair":         func(f *fixture) answer { return f.send(f.request(wire.OpRepair, "marked", ver(5), "w")) },
		"trace":          func(f *fixture) answer { return f.send(f.toKey(wire.OpTrace, "marked", ver(5))) },
		"handoff of key": func(f *fixture) answer { return f.send(f.toKey(wire.OpHandoff, "cold", none)) },
		"page":           func(f *fixture) answer { return f.send(f.toSlotOf(wire.OpHandoff, "marked", none)) },
		"collect":        func(f *fixture) answer { return f.send(f.toSlotOf(wire.OpCollect, "marked", ver(2))) },
		"read in a new epoch": func(f *fixture) answer {
			req := f.toKey(wire.OpRead, "cold", none)
			next := *req.ReplicaSet
			next.Epoch++
			req.ReplicaSet = &next
			f.Use(hasAllKeys{})
			return f.send(req)
		},
		"copy": func(f *fixture) answer {
			req := f.toSlotOf(wire.OpCopy, "cold", none)
			req.Keys = []string{"cold"}
			return f.send(req)
		},
		"list": func(f *fixture) answer {
			return f.send(&wire.Request{Op: wire.OpList, Key: "marked", Limit: 9, Brief: true})
		},
		"merge": func(f *fixture) answer {
			done := make(chan wire.Response, 1)
			go func() {
				defer close(done)
				ballot := []record.Record{{Key: "cold", Ballot: ver(5)}}
				if f.Merge(f.t.Context(), hashring.SlotOf("cold"), f.replicas("cold"), none, ballot) == nil {
					done <- wire.Response{Status: wire.OK}
				}
			}()
			return done
		},
	} {
		for _, fallback := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", fallback ", fallback), func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					f := startUncached(t, &seekingDisk{lacksNoWait: fallback}, replica.Options{})
					began := time.Now()
					slow := begin(f)
					synctest.Wait()
					f.wantRead("hot", "v")
					f.want(f.toKey(wire.OpPrepare, "hot", ver(5)), wire.OK)
					f.want(f.request(wire.OpAccept, "hot", ver(5), "w"), wire.OK)
					if took := time.Since(began); took != 0 {
						t.Errorf("requests of a cached key have waited for %v", took)
					}
					if got := <-slow; got.Status != wire.OK || time.Since(began) != seekTime {
						t.Errorf("%v (%s) after %v, want OK after one read", got.Status, got.Detail, time.Since(began))
					}
				})
			})
		}
	}
}

type hasAllKeys struct{ replica.Handoff }

func (hasAllKeys) Has(int, *placement.ReplicaSet, string) bool { return true }

func TestCachedRecordsAreReadOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		d := new(seekingDisk)
		f := startUncached(t, d, replica.Options{})
		d.calls.Store(0)
		if len(f.send(f.toKey(wire.OpRead, "hot", record.Version{}))) == 0 {
			t.Error("a cached read wasn't answered at once")
		}
		f.want(f.toKey(wire.OpPrepare, "hot", ver(5)), wire.OK)
		f.want(f.toKey(wire.OpPrepare, "hot", ver(4)), wire.Rejected)
		if calls := d.calls.Load(); calls != 2 {
			t.Errorf("%d reads of the file, want one for the read and one for the first prepare", calls)
		}
	})
}

func TestParkedRequestsKeepTheirOrderWithinABound(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := startUncached(t, new(seekingDisk), replica.Options{})
		var answers []<-chan wire.Response
		for i := range f.Options().Queue / 2 {
			answers = append(answers, f.send(f.toKey(wire.OpPrepare, "cold", ver(5+i))),
				f.send(f.request(wire.OpAccept, "cold", ver(5+i), "w")))
			synctest.Wait()
		}
		f.want(f.toKey(wire.OpPrepare, "cold", ver(99)), wire.Overloaded)
		for i, answer := range answers {
			if got := <-answer; got.Status != wire.OK {
				t.Errorf("request %d: %v (%s)", i, got.Status, got.Detail)
			}
		}
		last := f.send(f.toKey(wire.OpPrepare, "marked", ver(5)))
		f.stop()
		if len(last) != 1 {
			t.Error("a parked request has no answer after the stop")
		}
	})
}

func TestUncachedReadsRunInParallelWithinBounds(t *testing.T) {
	for _, row := range []struct {
		reads, size       int
		sending, answered time.Duration
		reached           []string
	}{
		{64, 1, 0, seekTime, nil},
		{65, 1, 0, 2 * seekTime, nil},
		{34, 250_000, seekTime, seekTime, []string{"disk_read_bytes"}},
	} {
		bubble(t, func(t *testing.T) {
			recs, value := make([]record.Record, row.reads), []byte(strings.Repeat("v", row.size))
			for i := range recs {
				recs[i] = record.Record{Key: fmt.Sprint("k", i), Version: ver(1), Value: value}
			}
			f := startUncached(t, new(seekingDisk), replica.Options{Limits: limitstest.Expect(t, row.reached...)}, recs...)
			began := time.Now()
			var answers []<-chan wire.Response
			for _, rec := range recs {
				answers = append(answers, f.send(f.toKey(wire.OpRead, rec.Key, record.Version{})))
			}
			sending := time.Since(began)
			for _, answer := range answers {
				if got := <-answer; len(got.Record.Value) != row.size {
					t.Errorf("%v (%s), with %d bytes", got.Status, got.Detail, len(got.Record.Value))
				}
			}
			if sending != row.sending || time.Since(began) != row.answered {
				t.Errorf("%+v: sent after %v, and answered after %v", row, sending, time.Since(began))
			}
		})
	}
}

func TestTheAdviceForAFullReadPoolFitsTheFileSystem(t *testing.T) {
	for lacksNoWait, want := range map[bool]string{false: "a faster disk", true: "overlayfs"} {
		bubble(t, func(t *testing.T) {
			recs, value := make([]record.Record, 34), []byte(strings.Repeat("v", 250_000))
			for i := range recs {
				recs[i] = record.Record{Key: fmt.Sprint("k", i), Version: ver(1), Value: value}
			}
			set := limitstest.Expect(t, "disk_read_bytes")
			f := startUncached(t, &seekingDisk{lacksNoWait: lacksNoWait}, replica.Options{Limits: set}, recs...)
			var answers []<-chan wire.Response
			for _, rec := range recs {
				answers = append(answers, f.send(f.toKey(wire.OpRead, rec.Key, record.Version{})))
			}
			for _, answer := range answers {
				<-answer
			}
			if got := set.Recent(); len(got) != 1 || !strings.Contains(got[0].Do, want) {
				t.Errorf("the reports are %+v, want advice with %q", got, want)
			}
		})
	}
}

func TestFailedUncachedReadsAreDamage(t *testing.T) {
	for _, op := range []wire.Op{wire.OpRead, wire.OpPrepare} {
		bubble(t, func(t *testing.T) {
			d := new(seekingDisk)
			f := startUncached(t, d, replica.Options{})
			d.broken.Store(true)
			f.want(f.toKey(op, "cold", ver(5)), wire.NotReady)
			if h, _ := f.store.Head("cold"); !h.Damaged {
				t.Errorf("op %d hasn't marked the record as damaged", op)
			}
		})
	}
}

// transactionRecords returns n values in the slot of key, as transactions leave them.
func transactionRecords(key string, n int) (recs []record.Record) {
	for _, neighbor := range replicatest.Neighbours(key, n) {
		recs = append(recs, record.Record{Key: neighbor, Version: ver(1), Ballot: ver(1), Derived: true,
			Value: []byte("v"), Lock: &record.Lock{Index: 1}})
	}
	return recs
}

func TestComparisonReadsNoValueOfATransaction(t *testing.T) {
	bubble(t, func(t *testing.T) {
		d, recs := new(seekingDisk), transactionRecords("cold", 10)
		f := startUncached(t, d, replica.Options{}, recs...)
		before := d.calls.Load()
		page := f.want(f.toSlotOf(wire.OpHandoff, "cold", record.Version{}), wire.OK).Report
		if reads := d.calls.Load() - before; reads > 0 || len(page.Records) <= len(recs) {
			t.Errorf("a page of %d records took %d reads, want none", len(page.Records), reads)
		}
	})
}

func TestLocksAreLoadedWithFewReads(t *testing.T) {
	bubble(t, func(t *testing.T) {
		d, recs := new(seekingDisk), transactionRecords("cold", 100)
		recs[7].Lock.Session = "session"
		f := startUncached(t, d, replica.Options{}, recs...)
		if reads, locks := d.calls.Load(), f.Locked().Len(); reads > int64(len(recs))/2 || locks != 1 {
			t.Errorf("the start took %d reads and found %d locks, want far fewer than %d reads, and one lock", reads, locks, len(recs))
		}
	})
}
