package replica_test

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store"
)

// fill puts a record of each key straight into the stores of these nodes.
func fill(s *replicatest.Cluster, keys []string, value []byte, ids ...string) {
	s.T.Helper()
	var b store.Batch
	for i, key := range keys {
		v := record.Version{HLC: 1 << 20, Writer: uint64(i + 1)}
		b.Records = append(b.Records, record.Record{Key: key, Version: v, Value: value})
	}
	for _, id := range ids {
		if err := s.Nodes[id].Data.Apply(b); err != nil {
			s.T.Fatal(err)
		}
	}
}

// count counts the requests about the slot of k that nodes send from now on, by who sends them.
func count(s *replicatest.Cluster) (asked func(from string) int) {
	var mu sync.Mutex
	n := map[string]int{}
	s.Interfere(func(from, _ string, req *wire.Request) *wire.Response {
		if req.Op == wire.OpHandoff || req.Op == wire.OpCopy {
			mu.Lock()
			defer mu.Unlock()
			n[from]++
		}
		return nil
	})
	return func(from string) int {
		mu.Lock()
		defer mu.Unlock()
		return n[from]
	}
}

// What a node that joins asks for goes by pages, not by records; and replicas that hold the same
// find that out with one question.
func TestMovesAskForPages(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const pages = 4
		s := replicatest.NewWithSlots(t, repair.Options{},
			func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		keys := replicatest.Neighbours("k", pages*wire.MaxPage-1)
		fill(s, keys, []byte("value"), "a", "b", "c")
		asked := count(s)
		s.Move("b", "c", "d")
		time.Sleep(15 * time.Second)
		s.WantSame("b", "c", "d")
		s.WantHeld(keys[0], "value", "d")
		// Each page comes from three replicas, and its values from one, in two lots.
		if n := asked("d"); n < pages || n > pages*(3+2)+4 {
			t.Errorf("who joins asked %d times for %d records, want a few times for each page", n,
				len(keys))
		}
		for _, id := range []string{"b", "c"} {
			if n := asked(id); n == 0 || n > 6 {
				t.Errorf("%s, which lacks nothing, asked %d times, want 1 to 6", id, n)
			}
		}
	})
}

// Values that are too large for one page come one by one.
func TestLargeValuesAreFetched(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.NewWithSlots(t, repair.Options{},
			func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		keys, value := replicatest.Neighbours("k", 5), bytes.Repeat([]byte("v"), 1<<20)
		fill(s, keys, value, "a", "b", "c")
		resp := s.Ask("a", &wire.Request{Op: wire.OpCopy, Slot: hashring.SlotOf("k"), Keys: keys})
		if p := resp.Report; p == nil || len(p.Records) != 1 || !p.More ||
			!bytes.Equal(p.Records[0].Value, value) {
			t.Fatalf("was answered %v with %d records, want the first one, and that there is more",
				resp.Status, len(resp.Report.Records))
		}
		s.Move("b", "c", "d")
		time.Sleep(15 * time.Second)
		s.WantSame("b", "c", "d")
		s.WantHeld(keys[4], string(value), "d")
	})
}

// A copy request names keys of one slot, in order. The answer has those that this node holds.
func TestFetch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		keys := replicatest.Neighbours("k", 3)
		for i, key := range keys[:2] {
			f.want(f.request(wire.OpWrite, key, ver(10+i), key), wire.OK)
		}
		slot := hashring.SlotOf("k")
		set := f.replicas("k")
		ask := func(slot int, keys ...string) *wire.Request {
			return &wire.Request{Op: wire.OpCopy, ReplicaSet: set, Slot: slot, Keys: keys}
		}
		p := f.want(ask(slot, keys...), wire.OK).Report
		if len(p.Records) != 2 || p.More || string(p.Records[1].Value) != keys[1] {
			t.Errorf("fetched %+v, want the two that are there", p)
		}
		for name, req := range map[string]*wire.Request{
			"none":          ask(slot),
			"out of order":  ask(slot, keys[1], keys[0]),
			"twice":         ask(slot, keys[0], keys[0]),
			"another slot":  ask((slot+1)%hashring.Slots, keys[0]),
			"no such slot":  ask(hashring.Slots, keys[0]),
			"of two slots":  ask(slot, "a", keys[0]),
			"without a key": ask(slot, ""),
		} {
			if got := <-f.send(req); got.Status != wire.BadRequest {
				t.Errorf("%s: %v, want a refusal", name, got.Status)
			}
		}
	})
}

// A node with the same digest gets only what no digest covers: ballots. Another watermark makes
// another digest.
func TestWhoHoldsTheSameIsToldOfBallots(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.NewWithSlots(t, repair.Options{},
			func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		keys, slot := replicatest.Neighbours("k", 20), hashring.SlotOf("k")
		fill(s, keys, []byte("value"), "a", "b", "c")
		ask := func(id string, digest uint64) *wire.SlotReport {
			req := &wire.Request{Op: wire.OpHandoff, Slot: slot, HeadOnly: true, Digest: digest}
			return s.Ask(id, req).Report
		}
		same := s.Nodes["b"].Data.Digest(slot)
		if p := ask("a", same); !p.Same || len(p.Records) != 0 || p.More {
			t.Errorf("who holds the same is told %+v", p)
		}
		if p := ask("a", same+1); p.Same || len(p.Records) != len(keys) {
			t.Errorf("who holds something else is told of %d records, same: %v", len(p.Records),
				p.Same)
		}
		ballot := s.At(0)
		for _, id := range []string{"a", "c"} {
			s.Want(id, &wire.Request{Op: wire.OpPrepare, Key: keys[7], Ballot: ballot}, wire.OK)
		}
		if p := ask("a", same); !p.Same || len(p.Records) != 1 || p.Records[0].Ballot != ballot {
			t.Errorf("who holds the same, but for a ballot, is told %+v", p)
		}
		s.Move("b", "c", "d") // b learns of the ballot
		time.Sleep(15 * time.Second)
		for _, id := range []string{"b", "d"} {
			if rec, _, err := s.Nodes[id].Data.Get(keys[7]); err != nil || rec.Ballot != ballot ||
				string(rec.Value) != "value" {
				t.Errorf("%s holds %+v, %v, want the value and the ballot", id, rec, err)
			}
		}
		watermark := s.At(0)
		for _, op := range []wire.Op{wire.OpFence, wire.OpCollect} {
			s.Want("b", &wire.Request{Op: op, Slot: slot, Ballot: watermark}, wire.OK)
		}
		same = s.Nodes["b"].Data.Digest(slot)
		for digest, want := range map[uint64]bool{same: false,
			same + store.Fingerprint("", watermark, true): true} {
			if p := ask("b", digest); p.Same != want {
				t.Errorf("the same: %v, want %v: the watermark is part of it", p.Same, want)
			}
		}
	})
}
