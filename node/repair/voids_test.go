package repair_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// a has the loser, and only b and c have its void. Then both of these are replaced.
func TestABackfillCopiesVoids(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false, "e")
		time.Sleep(time.Minute) // fake time
		e.Write("k", e.At(0), "old", "a", "b", "c")
		loser := e.At(0)
		e.Write("k", loser, "loser", "a")
		winner := e.At(0)
		e.Write("k", winner, "winner", "a", "b", "c")
		for _, id := range []string{"b", "c"} {
			e.Want(id, &wire.Request{Op: wire.OpVoid, Key: "k", Ballot: loser, Base: winner}, wire.OK)
		}
		for _, replicas := range [][]string{{"a", "c", "d"}, {"a", "d", "e"}} {
			time.Sleep(time.Minute)
			e.Move(replicas...)
			time.Sleep(time.Minute)
		}
		for _, down := range []string{"a", "d", "e"} {
			lines, _, err := e.nodes(down).Changes(t.Context(), asof.Query{Key: "k", From: loser, To: asof.Never, Values: true, Most: 9})
			if err != nil || len(lines) != 2 || string(lines[0].Value) != "old" || string(lines[1].Value) != "winner" {
				t.Errorf("without %s, history has %+v, %v", down, lines, err)
			}
		}
	})
}

// The void is older than what the nodes cover, and stays the key's newest line.
func TestTheLineBelowAnOldVoidNeedsNoEarlierHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(time.Second) // fake time
		e.Write("k", e.At(4*time.Second), "old", e.in...)
		for _, id := range e.in {
			e.Want(id, &wire.Request{Op: wire.OpVoid, Key: "k", Ballot: e.At(3 * time.Second)}, wire.OK)
		}
		time.Sleep(time.Minute)
		lines, _, err := e.past.Changes(t.Context(), asof.Query{Key: "k", From: e.At(0), To: e.At(0), Values: true, Most: 1})
		if err != nil || len(lines) != 1 || string(lines[0].Value) != "old" {
			t.Errorf("history has %+v, %v", lines, err)
		}
	})
}

func TestOnlyAYoungLineOfAMinorityIsUnsettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(time.Minute) // fake time
		read := func(young record.Version) error {
			_, _, err := e.nodes("c").Changes(t.Context(), asof.Query{From: e.At(0), To: e.At(0), Key: "k", Young: young, Most: 1})
			return err
		}
		e.Write("k", e.At(0), "on a majority", "a", "b")
		if err := read(e.At(time.Second)); err != nil {
			t.Errorf("with a line of a majority: %v", err)
		}
		e.Write("k", e.At(0), "in a race", "a")
		if young, old := read(e.At(time.Second)), read(e.At(0)); !errors.Is(young, asof.ErrUnsettled) || old != nil {
			t.Errorf("with a line of one replica: %v while it is young, and then %v", young, old)
		}
	})
}

func TestARepairThatMissesItsQuorumIsVoided(t *testing.T) {
	for _, missesQuorum := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			missed := make(chan []record.Version, 1)
			s := replicatest.New(t, repair.Options{VoidRewrites: func(_ string, v ...record.Version) { missed <- v }}, "a", "b", onDisk)
			time.Sleep(10 * time.Second) // fake time
			s.Write("k", s.At(0), "value.", "a", "b", onDisk)
			s.Write("key", s.At(0), "behind it", "a", "b", onDisk)
			s.Kill(onDisk)
			s.Damage(onDisk, "value.", func(at []byte) { at[2] ^= 4 })
			s.Interfere(func(_, to string, req *wire.Request) *wire.Response {
				if req.Op == wire.OpAccept && (to == "a" || missesQuorum) {
					return &wire.Response{Status: wire.Rejected}
				}
				return nil
			})
			s.Start(onDisk)
			time.Sleep(time.Second)
			wantNoLies(s, onDisk, "k", "value.")
			time.Sleep(time.Minute)
			repaired, _ := s.Nodes[onDisk].Data.Head("k")
			if isVoided := len(missed) > 0 && slices.Equal(<-missed, []record.Version{repaired.Version}); isVoided != missesQuorum {
				t.Errorf("missesQuorum = %t, and isVoided = %t", missesQuorum, isVoided)
			}
		})
	}
}
