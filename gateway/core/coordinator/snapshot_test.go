package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A snapshotTest is a cluster with the folder f/, and a gateway whose messages the test sees.
type snapshotTest struct {
	*cluster
	writer, reader *coordinator.Coordinator
	stored         map[string]string // what the writer has stored
	// see gets the reader's messages first, and reports whether it has dealt with one. It may point to nil.
	see atomic.Pointer[func(message) bool]
}

var (
	threeNodes = []string{"a", "b", "c"}
	sixNodes   = []string{"a", "b", "c", "d", "e", "f"}
)

func withSnapshots(t *testing.T, ids []string, keys int, test func(s *snapshotTest)) {
	synctest.Test(t, func(t *testing.T) {
		s := &snapshotTest{cluster: newCluster(t, 1, 3, ids...), stored: map[string]string{}}
		s.writer = s.coordinator(1, 0, coordinator.Options{})
		s.intercept(nil)
		s.reader = s.intercepted(2, coordinator.Options{}, func(m message) {
			if see := *s.see.Load(); see == nil || !see(m) {
				s.deliver(m)
			}
		})
		for i := range keys {
			s.put(fmt.Sprintf("f/%d/%03d", i%4, i), "old")
		}
		s.put("e", "outside")
		s.put("g", "outside")
		delete(s.stored, "e")
		delete(s.stored, "g")
		time.Sleep(time.Second)
		test(s)
	})
}

func (s *snapshotTest) intercept(see func(message) bool) { s.see.Store(&see) }

func stepOf(m message) wire.SnapshotStep {
	if m.List.Snapshot == nil {
		return 0
	}
	return m.List.Snapshot.Step
}

// put stores a value, or deletes the key if that is empty.
func (s *snapshotTest) put(key, value string) {
	s.t.Helper()
	var err error
	if value == "" {
		_, _, err = s.writer.Delete(s.t.Context(), key)
		delete(s.stored, key)
	} else {
		_, err = s.writer.Put(s.t.Context(), record.Record{Key: key, Value: []byte(value)})
		s.stored[key] = value
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// open returns a snapshot of f/, which the test's end closes.
func (s *snapshotTest) open() *coordinator.Snapshot {
	s.t.Helper()
	snapshot := coordinator.NewSnapshot("f/")
	s.t.Cleanup(snapshot.Close)
	if _, err := s.reader.List(s.t.Context(), "f/", wire.Behind("f/"), 1, coordinator.ReadOptions{Snapshot: snapshot}); err != nil {
		s.t.Fatal(err)
	}
	return snapshot
}

// readSnapshot returns the values of f/ in a snapshot, and calls between after each page of seven keys.
func readSnapshot(ctx context.Context, co *coordinator.Coordinator, opt coordinator.ReadOptions, between func()) (
	map[string]string, error,
) {
	values := map[string]string{}
	for after := ""; ; between() {
		page, err := co.List(ctx, "f/", after, 7, opt)
		if err != nil {
			return nil, err
		}
		for _, k := range page.Keys {
			if k.Record == nil {
				rec, err := co.Get(ctx, k.Key, opt)
				if err != nil {
					return nil, err
				}
				k.Record = &rec
			}
			if k.Key <= after || k.Record.Known() != k.Version {
				return nil, fmt.Errorf("%s is listed at %v behind %s, and read at %v", k.Key, k.Version, after, k.Record.Known())
			}
			values[k.Key], after = string(k.Record.Value), k.Key
		}
		if after = page.Next; after == "" {
			return values, nil
		}
	}
}

// want checks all ways to read a snapshot.
func (s *snapshotTest) want(snapshot *coordinator.Snapshot, want map[string]string, between func()) {
	s.t.Helper()
	firstKeys := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		subfolder, _ := wire.Subfolder(key, "f/", "/")
		if !slices.ContainsFunc(slices.Collect(maps.Keys(firstKeys)), func(first string) bool {
			name, _ := wire.Subfolder(first, "f/", "/")
			return name == subfolder
		}) {
			firstKeys[key] = want[key]
		}
	}
	for _, opt := range []coordinator.ReadOptions{{Values: true}, {}, {Separator: "/"}} {
		if opt.Snapshot = snapshot; opt.Separator != "" {
			want = firstKeys
		}
		got, err := readSnapshot(s.t.Context(), s.reader, opt, between)
		if err != nil || !maps.Equal(got, want) {
			s.t.Errorf("with values %v and separator %q, the snapshot has %.300v, %v, want %.300v",
				opt.Values, opt.Separator, fmt.Sprint(got), err, fmt.Sprint(want))
		}
	}
}

func TestASnapshotShowsNoLaterWrite(t *testing.T) {
	for _, ids := range [][]string{threeNodes, sixNodes} {
		withSnapshots(t, ids, 100, func(s *snapshotTest) {
			s.put("f/large", strings.Repeat("v", record.LargeValue+1))
			s.put("f/0/000", "")
			want, snapshot := maps.Clone(s.stored), s.open()
			for _, key := range []string{"f/0/000", "f/1/000", "f/2/002", "f/large", "f/new"} {
				s.put(key, "new")
			}
			s.put("f/3/003", "")
			if _, err := s.writer.DeleteTree(s.t.Context(), coordinator.TreeDeletion{Prefix: "f/2/"}); err != nil {
				s.t.Fatal(err)
			}
			s.want(snapshot, want, func() { time.Sleep(time.Minute) }) // in all, far longer than a snapshot may be idle
		})
	}
}

func TestEachKeyOfASnapshotIsSentOnce(t *testing.T) {
	for _, ids := range [][]string{threeNodes, sixNodes} {
		withSnapshots(t, ids, 200, func(s *snapshotTest) {
			var sent atomic.Int64
			s.intercept(func(m message) bool {
				s.deliverVia(m, func(reply wire.Reply) {
					report := reply.Response.Report
					if report == nil {
						return
					}
					sent.Add(int64(len(report.Records)))
					if report.Snapshot != nil {
						var page wire.PageReader
						for page.Reset(report.Snapshot.Page); page.Len() > 0 && page.Next(new(wire.PageKey)) == nil; {
							sent.Add(1)
						}
					}
				})
				return true
			})
			got, err := readSnapshot(s.t.Context(), s.reader, coordinator.ReadOptions{Snapshot: s.open(), Values: true}, func() {})
			if err != nil || len(got) != 200 || sent.Load() != 200 {
				s.t.Errorf("the nodes have sent %d keys for a list of %d: %v", sent.Load(), len(got), err)
			}
		})
	}
}

// failSender lets the node fail that is asked for the third page.
func (s *snapshotTest) failSender(fail func(node string)) {
	var pages atomic.Int64
	s.intercept(func(m message) bool {
		if stepOf(m) == wire.ReadSnapshot && pages.Add(1) == 3 {
			fail(m.node)
		}
		return false
	})
}

func TestAnotherNodeTakesOverFromASender(t *testing.T) {
	for name, fail := range map[string]func(s *snapshotTest, node string){
		"dies":  func(s *snapshotTest, node string) { s.kill(node) },
		"hangs": func(s *snapshotTest, node string) { s.set(node, func(n *testNode) { n.deaf = true }) },
		"restarts": func(s *snapshotTest, node string) {
			s.kill(node)
			s.start(node)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, ids := range [][]string{threeNodes, sixNodes} {
				withSnapshots(t, ids, 200, func(s *snapshotTest) {
					want, snapshot := maps.Clone(s.stored), s.open()
					s.put("f/3/199", "new")
					s.failSender(func(node string) { fail(s, node) })
					s.want(snapshot, want, func() {})
				})
			}
		})
	}
}

func TestAListFailsOnceItsSnapshotsAreGone(t *testing.T) {
	for name, lose := range map[string]func(s *snapshotTest){
		"idle": func(*snapshotTest) { time.Sleep(wire.SnapshotIdleTime + time.Second) },
		"restarts": func(s *snapshotTest) {
			for _, id := range threeNodes {
				s.kill(id)
				s.start(id)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSnapshots(t, threeNodes, 10, func(s *snapshotTest) {
				opt := coordinator.ReadOptions{Snapshot: s.open()}
				lose(s)
				_, listErr := s.reader.List(s.t.Context(), "f/", "", 5, opt)
				_, getErr := s.reader.Get(s.t.Context(), "f/0/000", opt)
				if !errors.Is(listErr, limits.ErrOverloaded) || !errors.Is(getErr, limits.ErrOverloaded) {
					s.t.Errorf("List = %v, and Get = %v, want errors that clients retry", listErr, getErr)
				}
			})
		})
	}
}

// keysOfOneSlot returns keys of f/ that share a slot.
func keysOfOneSlot(n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprintf("f/s/%d", i); hashring.SlotOf(key) == 0 {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// putWithout is put while one node gets no messages.
func (s *snapshotTest) putWithout(node, key, value string) {
	s.set(node, func(n *testNode) { n.deaf = true })
	s.put(key, value)
	time.Sleep(10 * time.Second)
	s.set(node, func(n *testNode) { n.deaf = false })
}

// Each node lacks another write, so no two agree on the slot, although a quorum has each key.
func TestASnapshotMergesASlotOnWhichNoTwoNodesAgree(t *testing.T) {
	for _, dies := range []string{"", "a", "b", "c"} {
		withSnapshots(t, threeNodes, 20, func(s *snapshotTest) {
			keys := keysOfOneSlot(4)
			for _, key := range keys {
				s.put(key, "old")
			}
			s.putWithout("a", keys[0], "")
			s.putWithout("b", keys[1], "")
			s.putWithout("c", keys[2], "new")
			want, snapshot := maps.Clone(s.stored), s.open()
			s.put(keys[3], "later")
			if dies != "" {
				s.kill(dies)
			}
			s.want(snapshot, want, func() {})
		})
	}
}

func TestAMergedSlotNeedsAllButOneOfItsNodes(t *testing.T) {
	withSnapshots(t, threeNodes, 0, func(s *snapshotTest) {
		for i, key := range keysOfOneSlot(3) {
			s.putWithout(threeNodes[i], key, "new")
		}
		opt := coordinator.ReadOptions{Snapshot: s.open()}
		for _, id := range threeNodes[:2] {
			s.kill(id)
			s.start(id)
		}
		if page, err := s.reader.List(s.t.Context(), "f/", "", 5, opt); err == nil {
			s.t.Errorf("one node alone has served %v", coordinator.Keys(page.Keys))
		}
	})
}

// leaveOn stores a value on one node, as a write does whose gateway has died.
func (s *snapshotTest) leaveOn(node, key, value string) {
	s.t.Helper()
	s.tell(s.t, node, &wire.Request{Op: wire.OpRepair, Key: key, ReplicaSet: s.view.Load().ReplicaSet(hashring.SlotOf(key)),
		Record: record.Record{Key: key, Version: versionIn(0, 9), Value: []byte(value)}})
}

func TestNoReadAfterASnapshotFindsAnOlderValue(t *testing.T) {
	withSnapshots(t, threeNodes, 20, func(s *snapshotTest) {
		s.leaveOn("a", "f/0/000", "new")
		s.kill("c")
		s.stored["f/0/000"] = "new"
		s.want(s.open(), s.stored, func() {})
		s.start("c")
		s.kill("a")
		if rec, err := s.writer.Get(s.t.Context(), "f/0/000", coordinator.ReadOptions{}); err != nil || string(rec.Value) != "new" {
			s.t.Errorf("a later read finds %q, %v", rec.Value, err)
		}
	})
}

// withoutReads keeps the reader's requests for single keys from a node.
func withoutReads(node string) func(message) bool {
	return func(m message) bool {
		isLost := m.node == node && m.Op != wire.OpList
		if isLost {
			m.answer(wire.NotReady)
		}
		return isLost
	}
}

// A read from b and c alone would leave the write on a open, which could then take effect at any time.
func TestTheReadOfADisputedKeyEndsTheWriteThatItMisses(t *testing.T) {
	withSnapshots(t, threeNodes, 20, func(s *snapshotTest) {
		keys := keysOfOneSlot(2)
		s.put(keys[0], "old")
		s.putWithout("b", keys[1], "new")
		s.leaveOn("a", keys[0], "never acknowledged")
		s.intercept(withoutReads("a"))
		s.want(s.open(), s.stored, func() {})
		s.kill("c")
		if rec, err := s.writer.Get(s.t.Context(), keys[0], coordinator.ReadOptions{}); err != nil || string(rec.Value) != "old" {
			s.t.Errorf("a later read finds %q, %v", rec.Value, err)
		}
	})
}

// Only a and b keep snapshots, and the reads go to b and c. So the key stays disputed in each pass.
func TestASnapshotShowsWhatAReadHasFoundOfADisputedKey(t *testing.T) {
	withSnapshots(t, threeNodes, 20, func(s *snapshotTest) {
		s.leaveOn("a", "f/0/000", "never acknowledged")
		s.intercept(func(m message) bool {
			if m.node == "c" && stepOf(m) != 0 {
				m.answer(wire.NotReady)
				return true
			}
			return withoutReads("a")(m)
		})
		want, snapshot := maps.Clone(s.stored), s.open()
		s.kill("b")
		s.want(snapshot, want, func() {})
	})
}

// In a rolling upgrade, b has missed more than a Snapshot keeps of disputed keys, and c keeps no snapshots. A read from a and c
// doesn't repair b.
func TestASnapshotRepairsItsSourcesIfTooMuchIsDisputed(t *testing.T) {
	withSnapshots(t, threeNodes, 4, func(s *snapshotTest) {
		s.kill("b")
		value := strings.Repeat("v", 512<<10)
		for i := 0; len(s.stored) < 4+20; i++ {
			key := fmt.Sprint("f/large/", i)
			if replicas := s.view.Load().ReplicaSet(hashring.SlotOf(key)).Nodes; placement.NodeID(replicas[2]) == "b" {
				s.put(key, value)
			}
		}
		time.Sleep(time.Minute)
		s.start("b")
		s.intercept(func(m message) bool {
			isUnknown := m.node == "c" && stepOf(m) != 0
			if isUnknown {
				m.answer(wire.BadRequest)
			}
			return isUnknown
		})
		s.want(s.open(), s.stored, func() {})
	})
}

// Nodes miss random writes, and one dies later.
func TestASnapshotHasTheKeysOfAnOrdinaryList(t *testing.T) {
	for seed := range uint64(8) {
		ids, rng := [][]string{threeNodes, sixNodes}[seed%2], rand.New(rand.NewPCG(seed, 3))
		withSnapshots(t, ids, 0, func(s *snapshotTest) {
			var keys []string
			for _, folder := range []string{"", "f/", "f/a/", "f/a/b/", "f/a0", "f/b//", record.ReservedPrefix, record.WritersPrefix} {
				for i := 0; len(keys)%8 != 7; i++ {
					if key := fmt.Sprint(folder, i); hashring.SlotOf(key) < 3 {
						keys = append(keys, key)
					}
				}
				keys = append(keys, folder+"/")
			}
			for range 5 {
				away := ids[rng.IntN(len(ids))]
				s.set(away, func(n *testNode) { n.deaf = true })
				for range 25 {
					s.put(keys[rng.IntN(len(keys))], []string{"", "v", "w"}[rng.IntN(3)])
				}
				time.Sleep(10 * time.Second)
				s.set(away, func(n *testNode) { n.deaf = false })
			}
			prefix := []string{"", "f/", "f/a", record.ReservedPrefix}[seed/2%4]
			snapshot := coordinator.NewSnapshot(prefix)
			defer snapshot.Close()
			list := func(after string, opt coordinator.ReadOptions) (found []string) {
				for limit := 1 + rng.IntN(9); ; {
					page, err := s.reader.List(s.t.Context(), prefix, after, limit, opt)
					if err != nil {
						s.t.Fatalf("seed %d: %v", seed, err)
					}
					for _, k := range page.Keys {
						found = append(found, k.Key+"@"+k.Version.String())
					}
					if after = page.Next; after == "" {
						return found
					}
				}
			}
			list(wire.Behind(prefix), coordinator.ReadOptions{Snapshot: snapshot})
			s.kill(ids[rng.IntN(len(ids))])
			for range 12 {
				after := []string{"", keys[rng.IntN(len(keys))]}[rng.IntN(2)]
				opt := coordinator.ReadOptions{Separator: []string{"", "/", "a", "/b"}[rng.IntN(4)], Values: rng.IntN(2) == 0}
				opt.Sizes = opt.Values && opt.Separator != ""
				want := list(after, opt)
				opt.Snapshot = snapshot
				if got := list(after, opt); !slices.Equal(got, want) {
					s.t.Errorf("seed %d: behind %q with separator %q, the snapshot has %q, want %q", seed, after, opt.Separator, got, want)
				}
			}
		})
	}
}

// No two nodes agree on a slot, and c takes its snapshot in each pass, but can't be compared with the others.
func TestASnapshotDoesWithoutANodeThatFailsComparisons(t *testing.T) {
	for name, fail := range map[string]func(s *snapshotTest, m message){
		"rejects": func(_ *snapshotTest, m message) { m.answer(wire.Overloaded) },
		"is slow": func(s *snapshotTest, m message) { s.deliverAfter(time.Until(m.deadline)-time.Millisecond, m) },
	} {
		withSnapshots(t, threeNodes, 20, func(s *snapshotTest) {
			for i, key := range keysOfOneSlot(3) {
				s.putWithout(threeNodes[i], key, "new")
			}
			s.intercept(func(m message) bool {
				fails := m.node == "c" && stepOf(m) == wire.CompareSnapshot
				if fails {
					fail(s, m)
				}
				return fails
			})
			began := time.Now()
			snapshot := s.open()
			if took := time.Since(began); took > 1500*time.Millisecond {
				s.t.Errorf("with a node that %s, the snapshot takes %v", name, took)
			}
			s.want(snapshot, s.stored, func() {})
		})
	}
}

func TestASnapshotWaitsForASlowComparisonThatItNeeds(t *testing.T) {
	withSnapshots(t, threeNodes, 20, func(s *snapshotTest) {
		s.putWithout("c", "f/0/000", "new")
		s.kill("b")
		s.intercept(func(m message) bool {
			isSlow := m.node == "c" && stepOf(m) == wire.CompareSnapshot
			if isSlow {
				s.deliverAfter(time.Second, m)
			}
			return isSlow
		})
		s.want(s.open(), s.stored, func() {})
	})
}

// A node that has missed a recursive delete has the same digests as one that has yet to write its tombstones. Here the second
// deletion shows only once the nodes have been told of the first.
func TestASnapshotIsTakenAgainUntilAllNodesKnowEachDeletion(t *testing.T) {
	withSnapshots(t, threeNodes, 4, func(s *snapshotTest) {
		first, second := versionIn(0, 8), versionIn(0, 9)
		var knowsSecond atomic.Bool
		s.intercept(func(m message) bool {
			if stepOf(m) != wire.TakeSnapshot {
				return false
			}
			told := m.List.Deletions
			m.List.Deletions = nil // no node could look them up
			if m.node != "a" {
				return false
			}
			standing := []wire.StandingDeletion{{ID: first}}
			if told != nil {
				standing = append(standing, wire.StandingDeletion{ID: second})
				knowsSecond.Store(slices.Contains(told.Known, second))
			}
			s.deliverVia(m, func(reply wire.Reply) { reply.Response.Report.Deletions = &wire.DeletionReport{Standing: standing} })
			return true
		})
		if s.open(); !knowsSecond.Load() {
			s.t.Error("the nodes have taken their snapshots without being told of the second deletion")
		}
	})
}

// A node answers the first pass of a hold only after a pause, in which the client may leave.
func TestACloseDuringAHoldLeavesNoSnapshot(t *testing.T) {
	withSnapshots(t, threeNodes, 4, func(s *snapshotTest) {
		send := func(step wire.SnapshotStep, list wire.ListOptions) <-chan wire.Reply {
			replies := make(chan wire.Reply, 1)
			list.Snapshot = &wire.SnapshotOptions{Step: step, List: 1, Pass: 1}
			s.Send("a", "", &wire.Request{Op: wire.OpList, Key: "f/", Limit: 1, List: list}, time.Now().Add(time.Second), replies)
			return replies
		}
		cursor := (<-send(wire.TakeSnapshot, wire.ListOptions{Follow: true})).Response.Report.Cursor
		taken := send(wire.TakeSnapshot, wire.ListOptions{Follow: true, Since: cursor, Hold: wire.MaxHold, Holder: 1})
		time.Sleep(time.Millisecond)
		<-send(wire.CloseSnapshot, wire.ListOptions{})
		<-taken
		if reply := <-send(wire.ReadSnapshot, wire.ListOptions{}); reply.Response.Status != wire.Rejected {
			s.t.Errorf("a read of the closed snapshot gets %v, %v", reply.Response.Status, reply.Err)
		}
	})
}

// The gateway of a transaction dies after its decision, so all nodes have the same pending records.
func TestASnapshotResolvesPendingRecords(t *testing.T) {
	withSnapshots(t, threeNodes, 4, func(s *snapshotTest) {
		var isDecided atomic.Bool
		dying := s.intercepted(3, coordinator.Options{}, func(m message) {
			isOfDecision := record.IsDecisionKey(m.Key)
			if isDecided.Load() && !(isOfDecision && m.Op == wire.OpAccept && !m.Record.Deleted) {
				m.answer(wire.NotReady)
				return
			}
			isDecided.CompareAndSwap(false, isOfDecision && m.Op == wire.OpAccept)
			s.deliver(m)
		})
		keys := []string{"f/0/000", "f/1/001"}
		_, err := dying.Transact(s.t.Context(), coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20,
			Decide: func(map[string]record.Record) ([]record.Record, error) {
				return []record.Record{{Key: keys[0], Value: []byte("new")}, {Key: keys[1], Deleted: true}}, nil
			}})
		if err != nil {
			s.t.Fatal(err)
		}
		s.stored[keys[0]] = "new"
		delete(s.stored, keys[1])
		s.want(s.open(), s.stored, func() {})
	})
}

func TestNodesOfTheLastReleaseKeepNoSnapshots(t *testing.T) {
	for old, want := range map[string]error{"a": nil, "ab": coordinator.ErrNoSnapshots} {
		withSnapshots(t, threeNodes, 4, func(s *snapshotTest) {
			co := s.intercepted(3, coordinator.Options{IsGateClosed: func() bool { return true }}, func(m message) {
				if stepOf(m) != 0 && strings.Contains(old, m.node) {
					m.answer(wire.BadRequest)
				} else {
					s.deliver(m)
				}
			})
			snapshot := coordinator.NewSnapshot("f/")
			defer snapshot.Close()
			if _, err := co.List(s.t.Context(), "f/", "", 5, coordinator.ReadOptions{Snapshot: snapshot}); !errors.Is(err, want) {
				s.t.Errorf("with the old nodes %q, List = %v, want %v", old, err, want)
			}
		})
	}
}

// One writer raises some counters in turn, so each state has a first part at n+1, and the rest at n. Meanwhile nodes stall and
// restart, and slots move.
func TestASnapshotShowsOnlyStatesThatExisted(t *testing.T) {
	for seed := range uint64(12) {
		ids := [][]string{threeNodes, sixNodes}[seed%2]
		withSnapshots(t, ids, 0, func(s *snapshotTest) {
			const counters = 24
			var written atomic.Int64 // acknowledged writes
			write := func() {
				n := written.Load()
				rec := record.Record{Key: fmt.Sprintf("f/%02d", n%counters), Value: strconv.AppendInt(nil, n, 10)}
				if _, err := s.writer.Put(s.t.Context(), rec); err == nil {
					written.Add(1)
				}
			}
			for written.Load() < counters {
				write()
			}
			var running sync.WaitGroup
			var stops atomic.Bool
			running.Go(func() {
				for !stops.Load() {
					write()
				}
			})
			moves := seed%4 == 3
			running.Go(func() { s.disturbNodes(rand.New(rand.NewPCG(seed, 2)), moves, &stops) })
			failures := 0
			for range 8 {
				least, snapshot := written.Load()-1, coordinator.NewSnapshot("f/")
				got, err := readSnapshot(s.t.Context(), s.reader, coordinator.ReadOptions{Snapshot: snapshot, Values: true},
					func() { time.Sleep(5 * time.Millisecond) })
				snapshot.Close()
				if moves && errors.Is(err, coordinator.ErrQuorumUnavailable) && failures < 2 { // a moving slot may need the dead node
					failures++
					continue
				}
				var writes []int64
				for _, value := range got {
					n, _ := strconv.ParseInt(value, 10, 64)
					writes = append(writes, n)
				}
				if err != nil || len(writes) != counters || slices.Max(writes)-slices.Min(writes) != counters-1 || slices.Max(writes) < least {
					s.t.Errorf("seed %d: after write %d, the snapshot is %v, %v", seed, least, got, err)
				}
			}
			stops.Store(true)
			running.Wait()
		})
	}
}

// disturbNodes has one node stall or restart now and then. If it moves, its slots go to the other nodes.
func (s *snapshotTest) disturbNodes(rng *rand.Rand, moves bool, stops *atomic.Bool) {
	victim := s.ids[rng.IntN(len(s.ids))]
	if moves {
		s.moveTo(slices.DeleteFunc(slices.Clone(s.ids), func(id string) bool { return id == victim })...)
	}
	for !stops.Load() {
		pause := time.Duration(rng.IntN(100)) * time.Millisecond
		if rng.IntN(2) == 0 {
			s.kill(victim)
			time.Sleep(pause)
			s.start(victim)
		} else {
			s.set(victim, func(n *testNode) { n.delay = pause / 10 })
		}
		time.Sleep(pause)
	}
}
