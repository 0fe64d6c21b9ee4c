package repair_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

func (e *era) expectAt(key string, at record.Version, want string) {
	e.T.Helper()
	lines, _, err := e.past.Changes(e.T.Context(), asof.Query{Key: key, From: at, To: at, Values: true, Most: 1})
	got := ""
	for _, l := range lines {
		got = string(l.Value)
	}
	if err != nil || got != want {
		e.T.Errorf("at %v, %s was %q (%v), want %q", at.Time(), key, got, err, want)
	}
}

func (e *era) holdsSlotOfK(id string) bool {
	return e.Nodes[id].State(hashring.SlotOf("k")).InSync != nil
}

// All three replicas are replaced. The former ones answer for the history, and keep it until the backfills have ended.
func TestFormerReplicasKeepTheHistoryUntilItIsCopied(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false, "e", "f")
		time.Sleep(time.Minute) // fake time
		first, second := e.At(20*time.Second), e.At(10*time.Second)
		e.Write("k", first, "first", "a", "b")
		e.Write("k", second, "second", "b", "c")
		for _, id := range e.out {
			e.stops[id]()
		}
		e.Move(e.out...)
		time.Sleep(time.Minute)
		e.Write("k", e.At(0), "", "d", "e")
		e.stops["a"]()
		e.Kill("a")
		e.Start("a")
		e.Kill("b")
		expectHistory := func() {
			t.Helper()
			e.expectAt("k", first, "first")
			e.expectAt("k", second, "second")
			e.expectAt("k", e.At(-time.Millisecond), "")
		}
		expectHistory()

		for _, id := range e.out {
			e.copyPast(id)
		}
		time.Sleep(time.Minute)
		if e.holdsSlotOfK("a") || e.holdsSlotOfK("c") {
			t.Error("a former replica still holds the slot after the backfills")
		}
		expectHistory()
	})
}

// The two replicas that stay have all history, but one of them dies.
func TestASingleFormerReplicaKeepsTheHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(time.Minute) // fake time
		first := e.At(20 * time.Second)
		e.Write("k", first, "first", "a", "c")
		e.Write("k", e.At(0), "second", "a", "b", "c")
		e.stops["d"]()
		e.Move("a", "b", "d")
		time.Sleep(time.Minute)
		e.stops["a"]()
		e.Kill("a")
		e.copyPast("d")
		time.Sleep(time.Minute)
		e.Kill("c")
		e.expectAt("k", first, "first")
	})
}

// Nodes are away while k is deleted, and return with their data once the others have evicted k from their history.
func TestReturningReplicasBringNoDeletedKeyBack(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for name, replicas := range map[string][]string{"one": {"a", "d", "e"}, "two": {"a", "b", "d"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { returnAfterADeletion(newEra(t, 0, false, "e", "f"), replicas) })
		})
	}
}

func returnAfterADeletion(e *era, replicas []string) {
	time.Sleep(time.Minute) // fake time
	e.Write("k", e.At(0), "deleted", "a", "b", "c")
	for _, step := range [][]string{{"a", "d", "b", "c"}, {"b", "d", "e", "c"}, {"c", "d", "e", "f"}} {
		e.stops[step[0]]()
		e.Kill(step[0])
		e.Move(step[1:]...)
		time.Sleep(time.Minute)
	}
	e.Write("k", e.At(0), "", "d", "e", "f")
	time.Sleep(3 * time.Minute) // the tombstone is collected
	evicted, ask := time.Now(), e.past.Ask
	e.past.Ask = func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
		a, err := ask(ctx, m, q)
		if err == nil && m.ID >= "d" {
			a.Since, a.Lines = evicted, nil
		}
		return a, err
	}
	time.Sleep(time.Minute)
	absent := e.At(0)
	time.Sleep(time.Minute)
	e.Write("k", e.At(0), "again", "d", "e", "f")

	e.Move(replicas...)
	returning := slices.DeleteFunc(slices.Clone(replicas), func(id string) bool { return id >= "d" })
	for _, id := range returning {
		e.Start(id)
		e.backfills.Delete(id)
	}
	time.Sleep(time.Minute)
	e.expectAt("k", absent, "")
	for _, id := range returning {
		all := e.nodes("")
		all.Self, all.Ask = id, e.past.Ask
		e.run(id, &repair.Backfill{Replica: e.Nodes[id].Replica, History: time.Hour, Ask: all.Ask, Changes: all.Changes})
	}
	time.Sleep(time.Minute)
	e.Kill("d") // so that the returned nodes have to answer
	e.expectAt("k", absent, "")
}

// A failed write has reached only b, which no anti-entropy visits any more. It never takes effect.
func TestAFailedWriteOfAFormerReplicaStaysOutOfTheHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false, "e")
		time.Sleep(time.Minute) // fake time
		e.Write("k", e.At(10*time.Second), "live", "a", "b", "c")
		e.Write("k", e.At(0), "", "b")
		e.Write("key", e.At(0), "failed", "b")
		for _, id := range []string{"b", "c", "d", "e"} {
			e.stops[id]()
		}
		e.Kill("b")
		e.Move("a", "d", "e")
		time.Sleep(20 * time.Second)
		e.Write(replicatest.Neighbours("key", 1)[0], e.At(0), "", "a", "d", "e")
		time.Sleep(3 * time.Minute) // that tombstone is collected, so the watermark passes the failed write
		e.Start("b")
		e.Kill("c")
		e.copyPast("d")
		e.copyPast("e")
		time.Sleep(time.Minute)
		e.expectAt("k", e.At(0), "live")
		e.expectAt("key", e.At(0), "")
	})
}

// Replicas change again and again, and no backfill ends. Each write is on a, which dies, and on one other node.
func TestHistoryOutlastsMovesWithoutBackfills(t *testing.T) {
	tier.CI(t)
	for name, moves := range map[string][]string{
		"a former replica returns": {"a b d", "b c d"},
		"it is two moves back":     {"a b d", "b d e"},
		"all are replaced twice":   {"a d e", "a e f", "b c f"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := newEra(t, 0, false, "e", "f")
				time.Sleep(time.Minute) // fake time
				for _, stop := range e.stops {
					stop()
				}
				var written []record.Version
				for _, next := range moves {
					for _, id := range e.in[1:] {
						written = append(written, e.At(-time.Millisecond))
						e.Write("k", written[len(written)-1], fmt.Sprint(len(written)-1), "a", id)
						time.Sleep(5 * time.Millisecond)
					}
					e.Write("k", e.At(0), "", e.in...)
					time.Sleep(3 * time.Minute) // the tombstone is collected
					e.in = strings.Fields(next)
					e.Move(e.in...)
					time.Sleep(time.Minute)
				}
				e.Kill("a")
				e.Kill("c")
				e.Start("c")
				for i, at := range written {
					e.expectAt("k", at, fmt.Sprint(i))
				}
			})
		})
	}
}

func TestALateBackfillCopiesAShortHistory(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(20 * time.Second) // fake time
		first := e.At(time.Second)
		e.Write("k", first, "first", "a", "c")
		e.Write("k", e.At(0), "second", "a", "b", "c")
		e.stops["d"]()
		e.Move("a", "b", "d")
		time.Sleep(10 * time.Minute)
		e.copyPast("d")
		time.Sleep(time.Minute)
		e.Kill("a")
		e.expectAt("k", first, "first")
	})
}
