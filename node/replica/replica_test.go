package replica_test

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store"
)

func TestNewestVersionWins(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.wantRead("k", "")
		f.want(f.request(wire.OpWrite, "k", ver(20), "twenty"), wire.OK)
		f.want(f.request(wire.OpWrite, "k", ver(20), "twenty"), wire.OK) // the same again
		f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)    // covered by the newer one
		f.wantRead("k", "twenty")
		r := f.want(f.request(wire.OpWriteBack, "k", ver(10), "ten"), wire.Rejected)
		if r.Version != ver(20) {
			t.Errorf("rejected for %v, want %v", r.Version, ver(20))
		}
		f.want(f.request(wire.OpWriteBack, "k", ver(30), "thirty"), wire.OK)
		f.wantRead("k", "thirty")
	})
}

func TestNothingIsAnsweredBeforeItIsDurable(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)
		st.gate = make(chan struct{})
		pending := f.send(f.request(wire.OpWrite, "k", ver(20), "twenty"))
		synctest.Wait()
		// holds only if the first becomes durable
		repeated := f.send(f.request(wire.OpWriteBack, "k", ver(20), "twenty"))
		covered := f.send(f.request(wire.OpWrite, "k", ver(15), "fifteen"))
		rejected := f.send(f.request(wire.OpWriteBack, "k", ver(15), "fifteen"))
		synctest.Wait()
		f.wantRead("k", "ten")
		for name, answer := range map[string]<-chan wire.Response{"write": pending,
			"repeated": repeated, "covered": covered, "rejected": rejected} {
			select {
			case r := <-answer:
				t.Errorf("%s was answered %v before the disk had it", name, r.Status)
			default:
			}
		}
		close(st.gate)
		if r := <-pending; r.Status != wire.OK {
			t.Errorf("write: %v, want ok", r.Status)
		}
		<-repeated
		<-covered
		<-rejected
		f.wantRead("k", "twenty")
	})
}

func TestWaitingWritesShareASync(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.gate = make(chan struct{})
		before := len(st.applies)
		answers := []<-chan wire.Response{f.send(f.request(wire.OpWrite, "first", ver(1), ""))}
		synctest.Wait() // the committer waits for the disk with it
		for i := range 5 {
			answers = append(answers, f.send(f.request(wire.OpWrite, fmt.Sprint("k", i%3),
				ver(10+i), fmt.Sprint(i))))
		}
		close(st.gate)
		for _, a := range answers {
			if r := <-a; r.Status != wire.OK {
				t.Errorf("%v, want ok", r.Status)
			}
		}
		if n := len(st.applies) - before; n != 2 {
			t.Errorf("6 writes took %d syncs, want 2", n)
		}
		if n := len(st.applies[len(st.applies)-1].Records); n != 3 {
			t.Errorf("the second batch holds %d records, want the newest of 3 keys", n)
		}
		f.wantRead("k0", "3")
		f.wantRead("k1", "4")
		f.wantRead("k2", "2")
	})
}

// Each goroutine stands for a connection whose write has arrived while the node had no CPU to spare.
func TestWritesThatAreReadyShareASync(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	bubble(t, func(t *testing.T) {
		const bursts, connections = 100, 8
		st := newStore()
		f := start(t, st, true)
		before := len(st.applies)
		for burst := range bursts {
			var writers sync.WaitGroup
			for i := range connections {
				writers.Go(func() { f.want(f.request(wire.OpWrite, fmt.Sprint("k", i), ver(1+burst), "v"), wire.OK) })
			}
			writers.Wait()
		}
		// Now and then, the scheduler resumes a goroutine that has yielded ahead of the others.
		if syncs := len(st.applies) - before; syncs > 2*bursts {
			t.Errorf("%d bursts of %d writes took %d syncs, want about one each", bursts, connections, syncs)
		}
	})
}

func TestDiskErrors(t *testing.T) {
	for _, tt := range []struct {
		err  error
		want wire.Status
	}{{store.ErrFull, wire.Full}, {store.ErrFailed, wire.Failed},
		{errors.New("anything else"), wire.Failed}} {
		bubble(t, func(t *testing.T) {
			st := newStore()
			f := start(t, st, true)
			f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)
			st.fail = fmt.Errorf("write: %w", tt.err)
			f.want(f.request(wire.OpWrite, "k", ver(20), "twenty"), tt.want)
			// that one is on the disk, whatever it does now
			f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)
			f.wantRead("k", "ten")
			st.fail = nil
			f.want(f.request(wire.OpWrite, "k", ver(20), "twenty"), wire.OK)
			f.wantRead("k", "twenty")
		})
	}
}

func TestQueueIsBounded(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := startWith(t, st, true, replica.Options{Limits: limitstest.Expect(t, "write_queue")})
		st.gate = make(chan struct{})
		var answers []<-chan wire.Response
		for i := range 12 { // one with the committer, eight in the queue
			answers = append(answers, f.send(f.request(wire.OpWrite, fmt.Sprint(i), ver(1), "")))
			synctest.Wait()
		}
		refused := 0
		for _, a := range answers {
			select {
			case r := <-a:
				if r.Status != wire.Overloaded {
					t.Errorf("%v, want overloaded", r.Status)
				}
				refused++
			default:
			}
		}
		if refused != 3 {
			t.Errorf("%d of 12 refused at once, want 3", refused)
		}
		close(st.gate)
	})
}

func TestOnlyTheFounderBeginsEmpty(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), false)
		f.want(f.request(wire.OpRead, "k", record.Version{}, ""), wire.NotReady)
	})
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), false)
		if err := f.Found(t.Context(), view(t, "the disk that was wiped")); err != nil {
			t.Fatal(err)
		}
		f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: f.replicas("k"), Key: "k"}, wire.NotReady)
		if owned, unsettled := f.Slots(); owned == 0 || unsettled != owned {
			t.Errorf("replica of %d slots, %d not in sync: want some, and none in sync", owned,
				unsettled)
		}
	})
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		if owned, unsettled := f.Slots(); owned != hashring.Slots || unsettled != 0 {
			t.Errorf("replica of %d slots, %d not in sync, want %d and 0", owned, unsettled,
				hashring.Slots)
		}
	})
}

// A gateway may know the first placement, and ask, before the node itself does.
func TestFounderThatWasAskedTooEarlyBeginsEmptyAllTheSame(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, false)
		f.want(f.request(wire.OpRead, "k", record.Version{}, ""), wire.NotReady)
		if err := f.Found(t.Context(), f.view); err != nil {
			t.Fatal(err)
		}
		f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)
		if owned, unsettled := f.Slots(); owned != hashring.Slots || unsettled != 0 {
			t.Errorf("replica of %d slots, %d not in sync, want %d and 0", owned, unsettled,
				hashring.Slots)
		}
	})
	bubble(t, func(t *testing.T) {
		// but not once it has promised a later replica set: others may have acted since
		f := start(t, newStore(), false)
		later := f.request(wire.OpRead, "k", record.Version{}, "")
		later.ReplicaSet = &placement.ReplicaSet{Epoch: later.ReplicaSet.Epoch + 1,
			Nodes: later.ReplicaSet.Nodes}
		f.want(later, wire.NotReady)
		if err := f.Found(t.Context(), f.view); err != nil {
			t.Fatal(err)
		}
		f.want(later, wire.NotReady)
	})
	bubble(t, func(t *testing.T) { // nor empty once more after it has begun
		st := newStore()
		f := start(t, st, true)
		f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)
		f.stop()
		again := start(t, st, true)
		again.wantRead("k", "ten")
	})
}

func TestEpochsAreKeptApart(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.OK)
		now := f.replicas("k")

		foreign := f.request(wire.OpRead, "k", record.Version{}, "")
		foreign.ReplicaSet = &placement.ReplicaSet{Epoch: now.Epoch,
			Nodes: []string{"a/disk-a", "x", "y"}}
		f.want(foreign, wire.BadRequest)

		later := f.request(wire.OpWrite, "k", ver(20), "twenty")
		later.ReplicaSet = &placement.ReplicaSet{Epoch: now.Epoch + 5,
			Nodes: []string{"a/disk-a", "d", "e"}}
		f.want(later, wire.NotReady) // promised, but what the others hold isn't known yet
		r := f.want(f.request(wire.OpRead, "k", record.Version{}, ""), wire.OldEpoch)
		if !r.ReplicaSet.Equal(later.ReplicaSet) {
			t.Errorf("the old epoch is answered with %v, want %v", r.ReplicaSet, later.ReplicaSet)
		}
		gone := f.request(wire.OpRead, "k", record.Version{}, "")
		gone.ReplicaSet = &placement.ReplicaSet{Epoch: now.Epoch + 9,
			Nodes: []string{"d", "e", "f"}}
		f.want(gone, wire.NotReplica)
		f.stop()

		again := start(t, st, true) // promises outlive the process, and nothing begins empty twice
		r = again.want(f.request(wire.OpWrite, "k", ver(30), "thirty"), wire.OldEpoch)
		if !r.ReplicaSet.Equal(gone.ReplicaSet) {
			t.Errorf("after a restart, the old epoch is answered with %v, want %v",
				r.ReplicaSet, gone.ReplicaSet)
		}
		if state := again.SlotState(hashring.SlotOf("k")); state != "not a replica" {
			t.Errorf("slot is %q after a restart", state)
		}
	})
}

func TestBadRequests(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		set := f.replicas("k")
		for name, req := range map[string]*wire.Request{
			"no replica set":    {Op: wire.OpRead, Key: "k"},
			"no key":            {Op: wire.OpRead, ReplicaSet: set},
			"unknown operation": {Op: 99, ReplicaSet: set, Key: "k"},
			"write with no version": {Op: wire.OpWrite, ReplicaSet: set, Key: "k",
				Record: record.Record{Key: "k"}},
			"write of another key": {Op: wire.OpWrite, ReplicaSet: set, Key: "k",
				Record: record.Record{Key: "j", Version: ver(1)}},
		} {
			if r := <-f.send(req); r.Status != wire.BadRequest || r.Detail == "" {
				t.Errorf("%s: %v (%s), want a bad request that says why", name, r.Status, r.Detail)
			}
		}
	})
}

func TestFarVersionsAreRefusedUnlessTheyFollow(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		far := record.Version{HLC: uint64(time.Now().Add(time.Hour).UnixMilli()) << 11, Writer: 1}
		f.want(f.request(wire.OpWrite, "k", far, "far"), wire.TooFarAhead)
		f.wantRead("k", "")
		// a read has seen it: it exists
		f.want(f.request(wire.OpWriteBack, "k", far, "far"), wire.OK)
		next := f.request(wire.OpWrite, "k", record.Version{HLC: far.HLC + 1, Writer: 2}, "next")
		next.Base = far
		f.want(next, wire.OK)
		f.wantRead("k", "next")
	})
}

// A wall clock that was set back while the process was down makes no version older than what the
// disk holds.
func TestClockGoesOnAboveWhatIsStored(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		now := int(time.Now().UnixMilli())
		f.want(f.request(wire.OpWrite, "k", ver(now), "v"), wire.OK)
		f.stop()
		back := func() time.Time { return time.Now().Add(-3 * time.Second) }
		clock := record.NewClock(back, 7, 5*time.Second)
		if _, err := replica.New(f.store, replica.Options{ID: "a", Disk: "disk-a", Now: back,
			Clock: clock}); err != nil {
			t.Fatal(err)
		}
		if v := clock.Next(record.Version{}); !v.After(ver(now)) {
			t.Errorf("Next = %v, want one after %v, which is stored", v, ver(now))
		}
	})
}

func TestDamageIsNeverServedNorWrittenOver(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.damage("k")
		f.want(f.request(wire.OpRead, "k", record.Version{}, ""), wire.NotReady)
		head := f.request(wire.OpRead, "k", record.Version{}, "")
		head.HeadOnly = true
		f.want(head, wire.NotReady)
		f.want(f.request(wire.OpWrite, "k", ver(10), "ten"), wire.NotReady)
		f.want(f.request(wire.OpWrite, "other", ver(10), "ten"), wire.OK)
	})
}

func TestStoppingAnswersEverything(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.gate = make(chan struct{}, 100)
		first := f.send(f.request(wire.OpWrite, "a", ver(1), "a"))
		synctest.Wait()
		queued := f.send(f.request(wire.OpWrite, "b", ver(1), "b"))
		stopped := make(chan struct{})
		go func() { f.stop(); close(stopped) }()
		synctest.Wait()
		late := f.send(f.request(wire.OpWrite, "c", ver(1), "c"))
		close(st.gate)
		<-stopped
		got := []wire.Status{(<-first).Status, (<-queued).Status, (<-late).Status}
		if !slices.Equal(got[:2], []wire.Status{wire.OK, wire.OK}) || got[2] == 0 {
			t.Errorf("answers %v, want what was queued done, and the late one answered", got)
		}
		if r := <-f.send(f.request(wire.OpWrite, "d", ver(1), "d")); r.Status != wire.NotReady {
			t.Errorf("after the stop: %v, want not ready", r.Status)
		}
	})
}

// On a connection that small answers share, a large value doesn't come.
func TestLargeValuesAreAnnounced(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for key, size := range map[string]int{"small": 100, "large": record.LargeValue + 1} {
			f.want(f.request(wire.OpWrite, key, ver(1), strings.Repeat("v", size)), wire.OK)
			read := f.request(wire.OpRead, key, record.Version{}, "")
			read.Brief = true
			if key == "small" {
				f.want(read, wire.OK)
				continue
			}
			f.want(read, wire.Large)
			read.HeadOnly = true
			f.want(read, wire.OK)
			f.wantRead(key, strings.Repeat("v", size))
		}
	})
}
