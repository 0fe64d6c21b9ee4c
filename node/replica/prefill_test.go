package replica_test

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// All sleeps in this file are in fake time.

// slotStride is the distance between the slots that a prefillCluster uses.
const slotStride = hashring.Slots / 128

// A prefillCluster has keys on a, b and c, and counts what the empty node d asks for.
type prefillCluster struct {
	*replicatest.Cluster
	keys []string // sorted

	mu        sync.Mutex // guards the rest
	asked     map[wire.Op]int
	pages     int // requests of scans for records
	compared  int // records in the pages of handoffs
	intercept func(to string, req *wire.Request) *wire.Response
}

func newPrefillCluster(t *testing.T, keys, valueBytes int) *prefillCluster {
	isUsed := func(slot int) bool { return slot%slotStride == 0 }
	c := &prefillCluster{asked: map[wire.Op]int{},
		Cluster: replicatest.NewWithSlots(t, repair.Options{CollectAfter: time.Minute}, isUsed, "a", "b", "c", "d")}
	time.Sleep(10 * time.Second)
	var recs []record.Record
	for i := 0; len(recs) < keys; i++ {
		if key := fmt.Sprintf("key%07d", i); isUsed(hashring.SlotOf(key)) {
			c.keys = append(c.keys, key)
			recs = append(recs, record.Record{Key: key, Version: c.At(time.Second), Value: bytes.Repeat([]byte("v"), valueBytes)})
		}
	}
	c.store(recs, "a", "b", "c")
	c.Interfere(c.observe)
	return c
}

func (c *prefillCluster) store(recs []record.Record, ids ...string) {
	for _, id := range ids {
		if err := c.Nodes[id].Data.Apply(store.Batch{Records: recs}); err != nil {
			c.T.Fatal(err)
		}
	}
}

func (c *prefillCluster) observe(from, to string, req *wire.Request) *wire.Response {
	if from != "d" {
		return nil
	}
	c.mu.Lock()
	c.asked[req.Op]++
	if isPageOfScan(req) {
		c.pages++
	}
	intercept := c.intercept
	c.mu.Unlock()
	if intercept != nil {
		if resp := intercept(to, req); resp != nil {
			return resp
		}
	}
	if req.Op != wire.OpHandoff || c.Running(to) == nil {
		return nil
	}
	resp := c.Do(to, req)
	if resp.Report != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.compared += len(resp.Report.Records)
	}
	return &resp
}

func isPageOfScan(req *wire.Request) bool { return req.Op == wire.OpScan && !req.Scan.Outline }

func (c *prefillCluster) setIntercept(f func(to string, req *wire.Request) *wire.Response) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.intercept = f
}

func (c *prefillCluster) counts() (pages, copies, compared int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pages, c.asked[wire.OpCopy], c.compared
}

// await polls until done returns true, and returns how long that took.
func (c *prefillCluster) await(what string, done func() bool) time.Duration {
	c.T.Helper()
	began := time.Now()
	for ; !done(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 5*time.Minute {
			c.T.Fatalf("still waiting until %s", what)
		}
	}
	return time.Since(began)
}

func (c *prefillCluster) awaitInSync() time.Duration {
	c.T.Helper()
	return c.await("d is in sync", func() bool {
		p, _ := c.Nodes["d"].Progress()
		return p.Owned > 0 && p.Unsettled == 0
	})
}

// collect deletes a key on a, b and c, and waits until they have forgotten its tombstone.
func (c *prefillCluster) collect(key string) {
	c.Write(key, c.At(0), "", "a", "b", "c")
	c.await("the tombstone is collected", func() bool {
		_, onA := c.Nodes["a"].Data.Head(key)
		_, onB := c.Nodes["b"].Data.Head(key)
		_, onC := c.Nodes["c"].Data.Head(key)
		return !onA && !onB && !onC
	})
}

var unreachable = wire.Response{Status: wire.NotReady, Detail: "can't be reached"}

// The digests match although the new replica has no GC watermark yet. Only a large value is copied by itself.
func TestPrefillLeavesNothingToCopy(t *testing.T) {
	tier.CI(t)
	for _, large := range []int{0, 1} {
		bubble(t, func(t *testing.T) {
			c := newPrefillCluster(t, 5000, 10)
			c.collect(c.keys[0])
			for _, key := range c.keys[1:][:large] {
				c.Write(key, c.At(0), string(bytes.Repeat([]byte("v"), record.LargeValue+1)), "a", "b", "c")
			}
			c.Move("a", "b", "d")
			c.awaitInSync()
			c.WantSame("a", "b", "d")
			if pages, copies, compared := c.counts(); pages < 3 || pages > 6 || copies != large || (large == 0 && compared > 0) {
				t.Errorf("with %d large values: %d pages of scans, %d copies, %d records compared", large, pages, copies, compared)
			}
		})
	}
}

func TestSlotsAreCopiedIfScansKeepFailing(t *testing.T) {
	for name, answer := range map[string]func(to string) *wire.Response{
		"an error": func(string) *wire.Response { return &unreachable },
		"an outline without an end": func(to string) *wire.Response {
			return &wire.Response{Status: wire.OK,
				Report: &wire.SlotReport{Node: placement.Identity(to, "disk-"+to), Ranges: []wire.Range{{Last: "k"}}}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				c := newPrefillCluster(t, 100, 10)
				// The key is older than its slot's GC watermark. That d doesn't have it yet must not count as a deletion.
				key, watermark := c.keys[0], c.At(0)
				for _, op := range []wire.Op{wire.OpFence, wire.OpCollect} {
					for _, id := range []string{"a", "b", "c"} {
						c.Want(id, &wire.Request{Op: op, Slot: hashring.SlotOf(key), Ballot: watermark}, wire.OK)
					}
				}
				c.setIntercept(func(to string, req *wire.Request) *wire.Response {
					if req.Op == wire.OpScan {
						return answer(to)
					}
					return nil
				})
				c.Move("a", "b", "d")
				c.awaitInSync()
				c.WantHeld(key, "vvvvvvvvvv", "d")
				c.WantSame("a", "b", "d")
			})
		})
	}
}

// Keys are replaced and deleted behind the scan, and a range outgrows its page after the outline.
func TestWhatChangesDuringAPrefill(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newPrefillCluster(t, 5000, 10)
		var grow, change sync.Once
		c.setIntercept(func(_ string, req *wire.Request) *wire.Response {
			if isPageOfScan(req) {
				grow.Do(func() {
					var grown []record.Record
					for _, key := range c.keys[:1000] {
						grown = append(grown, record.Record{Key: key, Version: c.At(0), Value: bytes.Repeat([]byte("w"), 1000)})
					}
					c.store(grown, "a", "b", "c")
				})
			}
			if isPageOfScan(req) && req.Scan.UpTo == "" && req.After != "" {
				change.Do(func() {
					c.store([]record.Record{c.Record(c.keys[0], c.At(-time.Second), ""),
						c.Record(c.keys[1], c.At(-time.Second), "new")}, "a", "b", "c")
				})
			}
			if req.Op == wire.OpStatus { // keeps anti-entropy from making up for the handoff
				return &unreachable
			}
			return nil
		})
		c.Move("a", "b", "d")
		c.awaitInSync()
		c.WantHeld(c.keys[0], "", "d")
		c.WantHeld(c.keys[1], "new", "d")
		c.WantSame("a", "b", "d")
		if _, copies, _ := c.counts(); copies > 1 {
			t.Errorf("%d copies, want one for the replaced key at most", copies)
		}
	})
}

func TestPrefillKeepsToTheRateReportsProgressAndResumes(t *testing.T) {
	tier.CI(t)
	bubble(t, func(t *testing.T) {
		const keys, valueBytes, rate = 4000, 2000, 1 << 20
		c := newPrefillCluster(t, keys, valueBytes)
		c.MoveRate = rate
		// Each slot has one source. For half of them, it is another one after the restart.
		answerOnlyFor := func(isOfA func(slot int) bool) {
			c.setIntercept(func(to string, req *wire.Request) *wire.Response {
				if req.Op == wire.OpHandoff && (to == "c" || isOfA(req.Slot) != (to == "a")) {
					return &unreachable
				}
				return nil
			})
		}
		answerOnlyFor(func(slot int) bool { return slot/slotStride%2 == 0 })
		c.Kill("d")
		c.Move("a", "b", "d")
		time.Sleep(10 * time.Second) // once a and b are in sync, one answer completes a survey
		c.Start("d")
		hasCopied := func(share float64) bool {
			p, _ := c.Nodes["d"].Progress()
			if p.Fetched == 0 { // d is still finding out what it has
				return false
			}
			copied, reported := float64(c.Nodes["d"].Data.Stats().Keys)/keys, float64(p.Prefilled)/float64(p.Owned)
			if math.Abs(copied-reported) > 0.15 || p.Unsettled != p.Owned {
				t.Fatalf("%.2f of the keys are copied, and the progress is %+v", copied, p)
			}
			return copied > share
		}
		took := c.await("half is copied", func() bool { return hasCopied(0.5) })
		if least := 2 * time.Second; took < least { // a second's worth, and a page, come at once
			t.Errorf("half of the keys took %v, want at least %v", took, least)
		}
		c.Kill("d")
		answerOnlyFor(func(slot int) bool { return slot/slotStride/2%2 == 0 })
		c.Start("d")
		c.await("most is copied", func() bool { return hasCopied(0.8) })
		c.awaitInSync()
		c.WantSame("a", "b", "d")
		if p, _ := c.Nodes["d"].Progress(); p.Fetched > keys*valueBytes*6/10 {
			t.Errorf("%d bytes were fetched after the restart, want about half of %d", p.Fetched, keys*valueBytes)
		}
	})
}

// A later placement takes the slots away again. The scan would last for eight more seconds.
func TestPrefillEndsWithItsPlacement(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newPrefillCluster(t, 1000, 2000)
		c.Kill("d")
		c.MoveRate = 100 << 10
		c.Start("d")
		c.Move("a", "b", "d")
		c.await("the prefill has used up its burst", func() bool { return c.Nodes["d"].Data.Stats().Keys > 600 })
		before, _ := c.Nodes["d"].Progress()
		c.Move("a", "b", "c")
		time.Sleep(20 * time.Second)
		if after, _ := c.Nodes["d"].Progress(); after.Fetched-before.Fetched > 2*int64(c.MoveRate) {
			t.Errorf("%d more bytes were fetched for slots that have moved on", after.Fetched-before.Fetched)
		}
	})
}

func TestFarSourceHasSeveralPagesInFlight(t *testing.T) {
	tier.CI(t)
	bubble(t, func(t *testing.T) {
		const roundTrip = 30 * time.Millisecond
		c := newPrefillCluster(t, 1000, 10_000)
		c.SetRoundTrip(roundTrip)
		var mu sync.Mutex
		var first, last time.Time
		c.setIntercept(func(to string, req *wire.Request) *wire.Response {
			if to == "c" { // so that there is one source
				return &unreachable
			}
			time.Sleep(roundTrip)
			mu.Lock()
			defer mu.Unlock()
			if isPageOfScan(req) {
				last = time.Now()
				if first.IsZero() {
					first = last
				}
			}
			return nil
		})
		c.Move("a", "b", "d")
		c.awaitInSync()
		mu.Lock()
		defer mu.Unlock()
		if pages, _, _ := c.counts(); pages < 15 || last.Sub(first) > time.Duration(pages)*roundTrip/4 {
			t.Errorf("%d pages took %v, want a quarter of a round trip each at most", pages, last.Sub(first))
		}
	})
}

// answerAsIf returns a node's page of a handoff as if the node were in sync only in the first epoch.
func (c *prefillCluster) answerAsIf(id string, req *wire.Request, change func(p *wire.SlotReport)) *wire.Response {
	resp := c.Do(id, req)
	if resp.Report != nil {
		p := *resp.Report
		p.InSync = c.View.Load().History(req.Slot)[0]
		change(&p)
		resp.Report = &p
	}
	return &resp
}

// d is prefilled from a, which then says that it holds the same. c has lost the deletion of a key, and the watermark.
func TestPrefillRevivesNoCollectedKey(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newPrefillCluster(t, 1, 10)
		key := c.keys[0]
		stale, _, _ := c.Nodes["c"].Data.Get(key)
		c.collect(key)
		c.setIntercept(func(to string, req *wire.Request) *wire.Response {
			switch {
			case to == "b":
				return &unreachable
			case req.Op != wire.OpHandoff && req.Op != wire.OpCopy:
				return nil
			}
			return c.answerAsIf(to, req, func(p *wire.SlotReport) {
				if to == "c" && req.Slot == hashring.SlotOf(key) && req.After == "" {
					p.Same, p.Watermark, p.Records = false, record.Version{}, []record.Record{stale}
				}
			})
		})
		c.Move("a", "b", "d")
		c.awaitInSync()
		c.WantHeld(key, "", "d")
	})
}

// The source alone has the later of two values with one index. A request then fetches the key from the two others.
func TestPrefilledValueIsMarkedForACollision(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newPrefillCluster(t, 1, 10)
		earlier := c.Record(c.keys[0], c.At(0), "read by a client")
		later := c.Record(c.keys[0], record.Version{HLC: earlier.Version.HLC, Writer: earlier.Version.Writer + 1}, "failed")
		c.setIntercept(func(to string, req *wire.Request) *wire.Response {
			report := &wire.SlotReport{Node: c.Nodes[to].Self(), InSync: c.View.Load().History(hashring.SlotOf(later.Key))[0]}
			switch {
			case isPageOfScan(req):
				report.Records = []record.Record{later}
			case req.Op == wire.OpHandoff && req.Key != "":
				report.Records = []record.Record{earlier}
			case req.Op == wire.OpHandoff && req.After == "": // holds up the comparison
				return &unreachable
			default:
				return nil
			}
			return &wire.Response{Status: wire.OK, Report: report}
		})
		c.Move("a", "b", "d")
		c.await("the key is prefilled", func() bool { _, held := c.Nodes["d"].Data.Head(later.Key); return held })
		if got := c.Ask("d", &wire.Request{Op: wire.OpRead, Key: later.Key}).Record; got.Version != later.Version || !got.Collided() {
			t.Errorf("d holds %+v, want version %v with the mark of a collision", got, later.Version)
		}
	})
}

// A derived value rejects all that a ballot up to its version does. A later ballot has to move.
func TestOnlyBallotsThatAddSomethingMove(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newPrefillCluster(t, 2, 10)
		c.FailScans()
		version, later := c.At(time.Millisecond), c.At(0)
		settled := record.Record{Key: c.keys[0], Version: version, Ballot: version, Derived: true, Value: []byte("v")}
		open := record.Record{Key: c.keys[1], Version: version, Ballot: later, Derived: true, Value: []byte("v")}
		c.store([]record.Record{settled, open}, "a", "b", "c")
		c.setIntercept(func(to string, req *wire.Request) *wire.Response {
			if req.Op != wire.OpCopy {
				return nil
			}
			if _, held := c.Nodes["d"].Data.Head(settled.Key); held && req.Keys[0] == settled.Key {
				t.Error("a ballot was stored apart from its value")
			}
			resp := c.Do(to, req)
			for i := range resp.Report.Records { // as from a holder that has missed the prepare
				resp.Report.Records[i].Ballot = version
			}
			return &resp
		})
		c.Move("a", "b", "d")
		c.awaitInSync()
		if got, _, err := c.Nodes["d"].Data.Get(open.Key); err != nil || got.Ballot != later {
			t.Errorf("d holds %+v (%v), want the ballot %v", got, err, later)
		}
	})
}

func TestASourceReadsAheadWhenAScanBegins(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for _, req := range []wire.Request{
			{Scan: &wire.Scan{Slots: []int{1}, Outline: true}},
			{Scan: &wire.Scan{Slots: []int{1}, Outline: true}, After: "k"},
			{Scan: &wire.Scan{Slots: []int{1}}},
		} {
			req.Op = wire.OpScan
			f.want(&req, wire.OK)
			synctest.Wait()
			if got := f.store.readsAhead.Load(); got != 1 {
				t.Errorf("after %+v from %q, the store has read ahead %d times, want once", *req.Scan, req.After, got)
			}
		}
	})
}

// Node a has planned to prefill the slot of k from b. Then something happens, and b sends k.
func TestWhatAPrefillStores(t *testing.T) {
	slot := hashring.SlotOf("k")
	promise := func(j *joining, slot int, set *placement.ReplicaSet) {
		if err := j.Promise(j.t.Context(), slot, set); err != nil {
			j.t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name          string
		then          func(j *joining)
		key           string         // that b sends; k if empty
		page          *wire.Response // in place of that key
		stored, fails bool
	}{
		{name: "nothing", stored: true},
		{name: "the slot moves on", then: func(j *joining) { promise(j, slot, later(2, "b", "c", "d")) }},
		{name: "the slot gets in sync", then: func(j *joining) {
			if err := j.CaughtUp(j.t.Context(), slot, j.now, ver(1), false); err != nil {
				j.t.Fatal(err)
			}
		}},
		{name: "a key of another slot", key: "other",
			then: func(j *joining) { promise(j, hashring.SlotOf("other"), j.replicas("other")) }},
		{name: "a key of a slot without a promise", key: "unpromised"},
		{name: "the own record is damaged", then: func(j *joining) { j.store.damage("k") }},
		{name: "no memory", then: func(j *joining) { j.store.noMemory.Store(true) }, fails: true},
		{name: "no page", page: &unreachable, fails: true},
		{name: "a response without a page", page: &wire.Response{Status: wire.OK}, fails: true},
		{name: "a page of another disk", fails: true,
			page: &wire.Response{Status: wire.OK, Report: &wire.SlotReport{Node: "b/new"}}},
	} {
		bubble(t, func(t *testing.T) {
			key := cmp.Or(tt.key, "k")
			j := join(t, newStore(), func(_ *joining, _ string, req *wire.Request) *wire.Response {
				report := &wire.SlotReport{Node: "b/disk-b"}
				switch {
				case req.Scan.Outline:
					report.Ranges = []wire.Range{{Records: 1, Bytes: 100}}
				case tt.page != nil:
					return tt.page
				default:
					report.Records = []record.Record{{Key: key, Version: ver(5), Value: []byte("v")}}
				}
				return &wire.Response{Status: wire.OK, Report: report}
			})
			promise(j, slot, j.now)
			sets := map[int]*placement.ReplicaSet{slot: j.now, hashring.SlotOf("unpromised"): j.replicas("unpromised")}
			p, err := j.PlanPrefill(t.Context(), "b/disk-b", j.view.Generation(), sets)
			if err != nil {
				t.Fatal(err)
			}
			if tt.then != nil {
				tt.then(j)
			}
			err = p.Copy(t.Context())
			if _, stored := j.store.Store.Head(key); stored != tt.stored || (err != nil) != tt.fails {
				t.Errorf("%s: the copy returns %v, and has stored the key: %v", tt.name, err, stored)
			}
			if j.RefusesCopies() != j.store.noMemory.Load() {
				t.Errorf("%s: the node reports that it rejects copies: %v", tt.name, j.RefusesCopies())
			}
			if last := j.store.applies[len(j.store.applies)-1]; tt.stored && last.Purpose != store.ForValues {
				t.Errorf("%s: a prefill may use the reserve of a full disk", tt.name)
			}
		})
	}
}

func TestAScanSendsOnlyRecordsThatCount(t *testing.T) {
	bubble(t, func(t *testing.T) {
		scan := func(f *fixture, keys ...string) *wire.SlotReport {
			req := &wire.Request{Op: wire.OpScan, Scan: new(wire.Scan)}
			for _, key := range keys {
				req.Scan.Slots = append(req.Scan.Slots, hashring.SlotOf(key))
			}
			return f.want(req, wire.OK).Report
		}
		f := start(t, newStore(), true)
		for i := 1; i <= 3; i++ { // such writes reserve later ballots on the disk
			f.want(f.toKey(wire.OpPrepare, "k", ver(i)), wire.OK)
			f.want(f.request(wire.OpAccept, "k", ver(i), "v"), wire.OK)
		}
		f.want(f.request(wire.OpWrite, "damaged", ver(1), "v"), wire.OK)
		f.store.damage("damaged")
		f.want(f.toKey(wire.OpPrepare, "promised", ver(1)), wire.OK)
		got := scan(f, "k", "damaged", "promised").Records
		if len(got) != 1 || got[0].Key != "k" || got[0].Ballot.After(ver(3)) {
			t.Errorf("the scan has %+v, want only k, without a reserved ballot", got)
		}

		f = start(t, newStore(), false)
		if err := f.store.Apply(store.Batch{Records: got}); err != nil {
			t.Fatal(err)
		}
		if err := f.Promise(t.Context(), hashring.SlotOf("k"), later(1, "a")); err != nil {
			t.Fatal(err)
		}
		if got := scan(f, "k").Records; len(got) > 0 {
			t.Errorf("a node that isn't in sync sends %+v", got)
		}
	})
}

// A page has a record's lock and ballot wherever its receiver acts on them.
func TestWhatAPageReadsFromTheDisk(t *testing.T) {
	for name, tt := range map[string]struct {
		op  wire.Op
		rec record.Record
	}{
		"the ballot of a plain value": {wire.OpHandoff, record.Record{}},
		"a held lock":                 {wire.OpHandoff, record.Record{Derived: true, Lock: &record.Lock{Session: "s"}}},
		"a tombstone's lock delay":    {wire.OpHandoff, record.Record{Derived: true, Deleted: true, Lock: &record.Lock{Until: 1}}},
		"any lock, for a fence":       {wire.OpFence, record.Record{Derived: true, Lock: &record.Lock{Index: 1}}},
	} {
		bubble(t, func(t *testing.T) {
			f := start(t, newStore(), true)
			tt.rec.Key, tt.rec.Version, tt.rec.Ballot = "k", ver(5), ver(4)
			if err := f.store.Apply(store.Batch{Records: []record.Record{tt.rec}}); err != nil {
				t.Fatal(err)
			}
			got := f.want(f.toSlotOf(tt.op, "k", ver(1)), wire.OK).Report.Records
			if len(got) != 1 || got[0].Ballot != tt.rec.Ballot || (got[0].Lock == nil) != (tt.rec.Lock == nil) {
				t.Errorf("%s is missing in %+v", name, got)
			}
		})
	}
}

// Unlike a derived value, a plain value doesn't reject all writes below its ballot.
func TestTheBallotOfAPlainValueMoves(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "k", ver(5), "v"), wire.OK)
		differ := []replica.Difference{{Newest: record.Record{Key: "k", Version: ver(5), Ballot: ver(4)}}}
		if err := f.Take(t.Context(), hashring.SlotOf("k"), f.replicas("k"), record.Version{}, differ); err != nil {
			t.Fatal(err)
		}
		if got, _, err := f.store.Get("k"); err != nil || got.Ballot != ver(4) {
			t.Errorf("the node holds %+v (%v), want the ballot %v", got, err, ver(4))
		}
	})
}
