package repair_test

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store/disk/faulty"
)

// ahead returns a version that lies so far ahead of all clocks.
func ahead(s *replicatest.Cluster, by time.Duration) record.Version { return s.At(-by) }

// follow stores a record that follows one which lies too far ahead, as after a clock was set right.
func follow(s *replicatest.Cluster, key string, v record.Version, value string, ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		s.Want(id, &wire.Request{Op: wire.OpWrite, Key: key, Record: s.Record(key, v, value),
			Base: v}, wire.OK)
	}
}

// All clocks were an hour ahead when the key was written, and have been set right.
func TestDamagedValueFromAClockThatWasAheadIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
		time.Sleep(10 * time.Second) // fake time
		follow(s, "key7", ahead(s, time.Hour), "value-7.", "a", "b", onDisk)
		s.Write("key8", s.At(0), "other", onDisk) // else the damage looks like a torn write
		s.Kill(onDisk)
		forgetHints(s, onDisk)
		damageAll(s, onDisk, "value-7.")
		s.Start(onDisk)
		time.Sleep(time.Minute)
		s.WantHeld("key7", "value-7.", "a", "b", onDisk)
	})
}

// A gateway whose clock is four seconds ahead has reached z alone so far, when z is restarted and
// finds the record damaged. Another key lies so far ahead that z's clock doesn't go by it. What z
// has said must not become decided: by now, z knows nothing of it.
func TestWhatAClockAheadSaidIsNotForgottenWithADamagedRecord(t *testing.T) {
	for _, op := range []wire.Op{wire.OpWrite, wire.OpPrepare} {
		synctest.Test(t, func(t *testing.T) {
			s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
			time.Sleep(10 * time.Second) // fake time
			follow(s, "key7", ahead(s, time.Hour), "far", "a", "b", onDisk)
			s.Write("k", s.At(time.Second), "value-old.", "a", "b", onDisk)
			late := &wire.Request{Op: op, Key: "k", Ballot: ahead(s, 4*time.Second)}
			if op == wire.OpWrite {
				late.Record = s.Record("k", late.Ballot, "value-old.late")
			}
			s.Want(onDisk, late, wire.OK)
			s.Write("key8", s.At(0), "other", onDisk) // else the damage looks like a torn write
			s.Kill(onDisk)
			forgetHints(s, onDisk)
			damageAll(s, onDisk, "value-old.")
			s.Nodes[onDisk].Clock = record.NewClock(time.Now, 77, 5*time.Second)
			s.Start(onDisk)
			read := &wire.Request{Op: wire.OpRead, Key: "k"}
			for range 60 {
				time.Sleep(500 * time.Millisecond)
				if s.Ask(onDisk, read).Status != wire.OK {
					continue
				}
				s.Want("a", late, wire.Rejected) // it arrives when z has forgotten it
				return
			}
			t.Error("the key was not repaired")
		})
	}
}

// damageAll flips a bit in each value that begins with text, on the disk of a node that is down.
func damageAll(s *replicatest.Cluster, id, text string) {
	s.T.Helper()
	d := s.Nodes[id].Disk
	for _, name := range d.Names() {
		if strings.HasPrefix(name, "segment-") {
			d.Put(name, bytes.ReplaceAll(d.Bytes(name), []byte(text),
				append([]byte{text[0] ^ 4}, text[1:]...)))
		}
	}
}

// Two of three copies of a key are damaged. Nobody can tell then what was acknowledged last, until
// an operator gives up one of the two nodes.
func TestTwoDamagedCopiesWaitForTheOperator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk, "d")
		s.Kill("b")
		s.Nodes["b"].Disk = faulty.New() // nothing is stored yet
		s.Start("b")
		time.Sleep(10 * time.Second) // fake time
		s.Write("key7", s.At(0), "value-7.", "a", "b", onDisk)
		s.Write("key8", s.At(0), "value-8.", "a", "b", onDisk)
		for _, id := range []string{"b", onDisk} {
			s.Kill(id)
			forgetHints(s, id)
			damageAll(s, id, "value-7.")
		}
		s.Start("b")
		s.Start(onDisk)
		time.Sleep(time.Minute)
		s.WantHeld("key8", "value-8.", "a", "b", onDisk)
		wantNoLies(s, "b", "key7", "value-7.")
		wantNoLies(s, onDisk, "key7", "value-7.")
		s.Kill("b")
		doc, err := placement.NextLost(s.Doc, replicatest.NodesOf("a", onDisk, "d"), []string{"b/disk-b"},
			"test")
		if err != nil {
			t.Fatal(err)
		}
		s.Doc = doc
		s.PublishView()
		time.Sleep(time.Minute)
		s.WantHeld("key7", "value-7.", "a", "d", onDisk)
		s.WantSame("a", "d", onDisk)
	})
}
