package repair_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store/jsonstore"
)

var eraSeeds = flag.Uint64("era-seeds", 2, "`number` of seeds of TestThePastOutlivesReplicas")

// An era is a cluster whose replicas are replaced, one after the other, and what its keys were.
type era struct {
	*replicatest.Cluster
	rng    *rand.Rand
	in     []string            // the replicas
	out    []string            // the other nodes
	down   string              // one of the replicas, or empty
	hurry  bool                // nobody waits until old values are copied
	past   *historyquery.Nodes // as a gateway has it
	stops  map[string]func()
	events map[string][]event
	moves  int

	backfills sync.Map // the last *repair.Backfill of each node, by id
}

type event struct {
	version record.Version
	value   string // empty for a deletion
}

// newEra starts the replicas a, b and c, the node d, and further nodes.
func newEra(t *testing.T, seed uint64, hurry bool, further ...string) *era {
	e := &era{in: []string{"a", "b", "c"}, out: append([]string{"d"}, further...), hurry: hurry,
		rng: rand.New(rand.NewPCG(seed, 1)), events: map[string][]event{}, stops: map[string]func(){}}
	e.Cluster = replicatest.New(t, repair.Options{CollectAfter: time.Minute, Nodes: e},
		slices.Concat(e.in, e.out)...)
	e.past = e.nodes("")
	for id := range e.Nodes {
		e.copyPast(id)
	}
	t.Cleanup(func() {
		for _, stop := range e.stops {
			stop()
		}
	})
	return e
}

// Progress implements repair.ProgressAsker.
func (e *era) Progress(_ context.Context, m placement.Member) (placement.Progress, error) {
	stored, _ := e.backfills.Load(m.ID)
	backfill, ok := stored.(*repair.Backfill)
	if !ok || e.Running(m.ID) == nil {
		return placement.Progress{}, errors.New("is down")
	}
	p, _ := backfill.Replica.Progress()
	p.CopiesPast = backfill.Busy()
	return p, nil
}

// nodes returns what asks all nodes but one.
func (e *era) nodes(but string) *historyquery.Nodes {
	return &historyquery.Nodes{View: e.View.Load, Timeout: 10 * time.Second, Random: rand.Float64,
		Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			h := e.Running(m.ID)
			if h == nil || m.ID == but {
				return nil, errors.New("is down")
			}
			return h.Past(ctx, q)
		}}
}

// copyPast lets a node copy old values from others.
func (e *era) copyPast(id string) {
	all := e.nodes("")
	all.Self = id
	e.run(id, &repair.Backfill{Replica: e.Nodes[id].Replica, History: 7 * 24 * time.Hour,
		Ask: all.Ask, Changes: all.Changes})
}

func (e *era) run(id string, c *repair.Backfill) {
	ctx, cancel := context.WithCancel(context.Background())
	e.backfills.Store(id, c)
	var copying sync.WaitGroup
	copying.Go(func() { _ = c.Run(ctx) })
	e.stops[id] = func() { cancel(); copying.Wait() }
}

// step lets something happen.
func (e *era) step() {
	time.Sleep(time.Duration(1+e.rng.IntN(8)) * time.Second) // fake time
	e.rng.Shuffle(3, func(i, j int) { e.in[i], e.in[j] = e.in[j], e.in[i] })
	switch n := e.rng.IntN(20); {
	case (n == 0 || (n > 17 && e.hurry)) && e.down == "":
		for i := range 1 + e.rng.IntN(len(e.out)) {
			e.in[i], e.out[i] = e.out[i], e.in[i]
		}
		e.Move(e.in...)
		e.moves++
		if !e.hurry {
			time.Sleep(time.Minute)
		}
	case n < 3:
		if err := e.Nodes[e.in[0]].Data.Compact(e.T.Context()); err != nil {
			e.T.Fatal(err)
		}
	case n == 3 && e.hurry && e.down == "":
		e.down = e.in[0]
		e.stops[e.down]()
		e.Kill(e.down)
	case n < 6 && e.down != "":
		e.Start(e.down)
		e.copyPast(e.down)
		e.down = ""
	default:
		e.change()
	}
}

// change puts or deletes a key on a majority of its replicas.
func (e *era) change() {
	key, value := fmt.Sprint("key", e.rng.IntN(20)), fmt.Sprint(time.Now().Unix())
	switch e.rng.IntN(9) {
	case 0, 1, 2:
		value = ""
	case 3:
		value += strings.Repeat("large", 1000)
	}
	var to []string
	for _, id := range e.in {
		if id != e.down && (len(to) < 2 || e.rng.IntN(2) == 0) {
			to = append(to, id)
		}
	}
	v := e.At(-time.Millisecond)
	e.Write(key, v, value, to...)
	e.events[key] = append(e.events[key], event{v, value})
}

// compare asks what a key was at some time since then.
func (e *era) compare(since time.Time) (wrong string, err error) {
	key := fmt.Sprint("key", e.rng.IntN(20))
	at := record.At(since.Add(time.Duration(e.rng.Int64N(int64(time.Since(since))))))
	lines, _, err := e.past.Changes(e.T.Context(), asof.Query{Key: key, From: at, To: at, Values: true,
		Most: 1})
	if err != nil {
		return "", err
	}
	got, want := "", ""
	for _, l := range lines {
		got = string(l.Value)
	}
	for _, o := range e.events[key] {
		if !o.version.After(at) {
			want = o.value
		}
	}
	if got != want {
		wrong = fmt.Sprintf("%s was %.15q at %v, want %.15q", key, got, at.Time(), want)
	}
	return wrong, nil
}

// The past stays known though up to three replicas are replaced at a time. Each new one copies it. If
// they come too fast for that, or nodes are down, there may be an error, and no wrong answer.
func TestThePastOutlivesReplicas(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for seed := range *eraSeeds {
		synctest.Test(t, func(t *testing.T) {
			e, refused := newEra(t, seed, seed%2 == 1, "e", "f"), 0
			time.Sleep(time.Minute) // fake time
			began := time.Now()
			for range 120 {
				e.step()
				wrong, err := e.compare(began)
				if wrong != "" || (err != nil && !e.hurry) {
					t.Fatalf("seed %d, after %v: %s %v", seed, time.Since(began), wrong, err)
				}
				if err != nil {
					refused++
				}
			}
			t.Logf("%d moves, %d questions were refused", e.moves, refused)
		})
	}
}

// Node d takes c's place. It copies all that a and b know, though a says late what that is, and
// though both remove their oldest files meanwhile. Until then it counts as busy.
func TestThePastIsCopiedInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		for range 50 {
			time.Sleep(time.Second) // fake time
			e.change()
		}
		var silent, removed atomic.Bool // a, and the oldest files of all
		var oldest atomic.Pointer[time.Time]
		oldest.Store(new(time.Now().Add(-40 * time.Second)))
		others := e.nodes("d")
		d := &repair.Backfill{Replica: e.Nodes["d"].Replica, History: time.Hour,
			Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
				if m.ID == "a" && silent.Load() {
					return nil, errors.New("is busy")
				}
				answer, err := others.Ask(ctx, m, q)
				if err == nil {
					answer.Since = *oldest.Load()
				}
				return answer, err
			},
			Changes: func(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
				if !removed.Swap(true) {
					oldest.Store(new(oldest.Load().Add(10 * time.Second)))
					return nil, nil, &asof.TooOld{Since: *oldest.Load()}
				}
				return others.Changes(ctx, q)
			}}
		silent.Store(true)
		e.stops["c"]()
		e.Kill("c") // it would stand in for a
		e.stops["d"]()
		e.run("d", d)
		began := time.Now()
		e.in = []string{"a", "b", "d"}
		e.Move(e.in...)
		time.Sleep(10 * time.Second)
		if !d.Busy() {
			t.Error("d isn't busy, though a hasn't said what it knows")
		}
		silent.Store(false)
		time.Sleep(15 * time.Second)
		if since := e.Nodes["d"].PastSince(); d.Busy() || !since.Before(began) {
			t.Errorf("25 s after %v, d knows the past since %v, and busy is %v", began,
				since, d.Busy())
		}
	})
}

// A replica that is down holds nobody up who has the past from the others. That goes on for long if
// -rebalance-after is 0.
func TestThePastWaitsForNobodyInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(2 * time.Minute) // fake time
		e.stops["b"]()
		e.Kill("b")
		e.stops["a"]()
		a := &repair.Backfill{Replica: e.Nodes["a"].Replica, History: time.Hour, Ask: e.nodes("a").Ask}
		e.run("a", a)
		if time.Sleep(time.Minute); a.Busy() {
			t.Error("a waits for b, though b knows no more than c")
		}
	})
}

// replaceC lets d take the place of c, and returns the keys of the old values that d was sent.
func (e *era) replaceC() map[string]bool {
	others, sent := e.nodes("d"), map[string]bool{}
	e.stops["d"]()
	e.run("d", &repair.Backfill{Replica: e.Nodes["d"].Replica, History: time.Hour, Ask: others.Ask,
		Changes: func(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
			lines, next, err := others.Changes(ctx, q)
			for _, l := range lines {
				sent[l.Key] = true
			}
			return lines, next, err
		}})
	e.Move("a", "b", "d")
	time.Sleep(5 * time.Second) // fake time
	e.stops["d"]()
	return sent
}

// Each page costs the other nodes a search of all their files.
func TestALongBackfillTakesFewPages(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(time.Minute) // fake time
		const versions = 2000   // of 8 MB in all
		for range versions {
			time.Sleep(time.Millisecond)
			e.Write("key7", e.At(0), fmt.Sprintf("%4000s", "v"), "a", "b", "c")
		}
		time.Sleep(time.Minute)
		others, pages, sent := e.nodes("d"), 0, 0
		e.stops["d"]()
		e.run("d", &repair.Backfill{Replica: e.Nodes["d"].Replica, History: time.Hour, Ask: others.Ask,
			Changes: func(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
				lines, next, err := others.Changes(ctx, q)
				pages++
				sent += len(lines)
				return lines, next, err
			}})
		e.Move("a", "b", "d")
		time.Sleep(10 * time.Second)
		e.stops["d"]()
		if pages > 4 || sent != versions {
			t.Errorf("%d of %d versions came in %d pages", sent, versions, pages)
		}
	})
}

// A new replica has the current values already, so it is sent only keys that had others.
func TestUnchangedKeysAreNotCopiedTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(time.Minute) // fake time
		for i := range 20 {
			e.Write(fmt.Sprint("key", i), e.At(time.Second), "first", "a", "b", "c")
		}
		e.Write("key7", e.At(0), "second", "a", "b", "c")
		time.Sleep(time.Minute)
		if sent := e.replaceC(); len(sent) != 1 || !sent["key7"] {
			t.Errorf("d was sent %v, want key7 alone", sent)
		}
	})
}

// a knows only the first value of k, b and d only the second. Each is a current record, and d needs
// the first all the same: else b and d would be a majority that has never heard of it.
func TestAValueIsCopiedFromAReplicaThatIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		time.Sleep(time.Minute) // fake time
		first := e.At(time.Second)
		e.Write("k", first, "first", "a", "c")
		e.Write("k", e.At(0), "second", "b", "c")
		e.Interfere(func(from, to string, req *wire.Request) *wire.Response {
			if from == "a" && req.Op == wire.OpHandoff { // as if the second had come after its survey
				return &wire.Response{Status: wire.OK, Report: &wire.SlotReport{
					Node: to + "/disk-" + to, InSync: e.View.Load().History(req.Slot)[0]}}
			}
			if to == "a" && (req.Op == wire.OpRepair || req.Op == wire.OpHandoff) { // a stays behind
				return &wire.Response{Status: wire.Overloaded}
			}
			return nil
		})
		e.replaceC()
		e.WantHeld("k", "first", "a")
		a, err := e.Nodes["d"].Past(t.Context(), asof.Query{Key: "k", From: first, To: first,
			Most: 1, Placement: e.View.Load().Generation()})
		if err != nil || len(a.Lines) != 1 || a.Lines[0].Version != first {
			t.Errorf("d says that k was %+v, %v, want the first value", a, err)
		}
	})
}

func TestOnlyAWholeBackfillIsLoggedAsComplete(t *testing.T) {
	for limit, want := range map[int64]string{1 << 30: "backfill is complete", 1: "couldn't keep all of it"} {
		synctest.Test(t, func(t *testing.T) {
			e := newEra(t, 0, false)
			var log strings.Builder
			e.stops["d"]()
			e.Kill("d")
			e.Log = slog.New(slog.NewTextHandler(&log, nil))
			e.Nodes["d"].Data = jsonstore.InMemory(jsonstore.Options{Manual: true, History: time.Hour, HistoryBytes: limit})
			e.Start("d")
			e.copyPast("d")
			for _, value := range []string{"old", "new"} {
				time.Sleep(6 * time.Second) // fake time
				e.Write("k", e.At(0), value, e.in...)
			}
			e.Move("a", "b", "d")
			time.Sleep(10 * time.Second)
			e.stops["d"]()
			e.Kill("d")
			if text := log.String(); !strings.Contains(text, want) || (limit == 1 && strings.Contains(text, "backfill is complete")) {
				t.Errorf("with a limit of %d bytes, the log is\n%s", limit, text)
			}
		})
	}
}
