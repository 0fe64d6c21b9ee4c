package replica_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
)

// An observer knows all that one replica has held of k in one replica set, and what it has said of
// that.
type observer struct {
	t             *testing.T
	trace         []string
	held, ok      map[int]bool
	never         map[int]bool
	ballot, fence int
}

func (w *observer) applied(b store.Batch) {
	for _, rec := range b.Records {
		if rec.Key == "k" && !rec.Version.IsZero() {
			w.holds(int(rec.Version.HLC >> 11))
		}
	}
}

func (w *observer) holds(v int) {
	if w.held[v] = true; w.never[v] {
		w.fail("%d is held, after it was said that it never would be", v)
	}
}

func (w *observer) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf(format+"\n%v", append(args, w.trace)...)
}

// answered checks what is said to a request at version v.
func (w *observer) answered(op wire.Op, v int, queried bool, r wire.Response) {
	w.trace = append(w.trace, fmt.Sprintf("op %d at %d: %v had %d", op, v, r.Status, r.EverHeld))
	switch {
	case op == wire.OpPrepare && r.Status == wire.OK:
		w.ballot = max(w.ballot, v)
	case op == wire.OpFence && r.Status == wire.OK:
		w.fence = max(w.fence, v)
	case op == wire.OpPrepare || op == wire.OpFence || op == wire.OpCollect || op == wire.OpRepair:
	case r.Status == wire.OK:
		if w.ok[v] = true; !queried {
			w.holds(v)
		}
	case r.EverHeld == wire.HeldNever:
		if w.never[v] = true; w.held[v] || w.ballot > v || w.fence >= v {
			w.fail("%d was never held, it is said: held %v, ballot %d, fence %d", v, w.held[v],
				w.ballot, w.fence)
		}
	case r.EverHeld == wire.HeldAccepted && !w.ok[v]:
		w.fail("%d was accepted, it is said", v)
	}
}

// Whatever happens to a replica, what it says of the past is true, and stays so.
func TestWhatIsSaidOfThePastIsTrueForGood(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	said := map[wire.Held]int{}
	for seed := range uint64(60) {
		bubble(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 9))
			st := newStore()
			f := start(t, st, true)
			w := &observer{t: t, held: map[int]bool{}, ok: map[int]bool{}, never: map[int]bool{}}
			slot, top := hashring.SlotOf("k"), 4
			for range 120 {
				if rng.IntN(25) == 0 {
					f.stop()
					f = start(t, st, true)
					w.trace = append(w.trace, "restart")
				}
				st.fail = nil
				if rng.IntN(6) == 0 {
					st.fail = store.ErrFull
				}
				st.gate = make(chan struct{})
				first := f.send(f.request(write, "other", ver(1), "holds up the disk"))
				time.Sleep(time.Millisecond) // fake time
				type sent struct {
					op      wire.Op
					v       int
					queried bool
					answer  <-chan wire.Response
				}
				var all []sent
				top++
				for range 1 + rng.IntN(6) {
					v := max(1, top-rng.IntN(12))
					op := []wire.Op{write, write, write, write, write, writeBack, writeBack, accept,
						prepare, wire.OpRepair, wire.OpFence, wire.OpCollect}[rng.IntN(12)]
					req := f.request(op, "k", ver(v), fmt.Sprint(v))
					req.AskedFirst = op == write && rng.IntN(3) == 0
					req.Record.Deleted = v%3 == 0
					switch op {
					case prepare:
						if rng.IntN(3) > 0 {
							continue
						}
						req = &wire.Request{Op: op, ReplicaSet: f.replicas("k"), Key: "k",
							Ballot: ver(v)}
					case wire.OpFence, wire.OpCollect:
						if v = top - 8 - rng.IntN(8); v < 1 || rng.IntN(2) > 0 {
							continue
						}
						req = &wire.Request{Op: op, ReplicaSet: f.replicas("k"), Slot: slot,
							Ballot: ver(v)}
					}
					all = append(all, sent{op, v, req.AskedFirst, f.send(req)})
				}
				before := len(st.applies)
				close(st.gate)
				<-first
				var answers []wire.Response
				for _, s := range all {
					answers = append(answers, <-s.answer)
				}
				st.gate = nil
				for _, b := range st.applies[before:] {
					w.applied(b)
				}
				for i, s := range all {
					w.answered(s.op, s.v, s.queried, answers[i])
					said[answers[i].EverHeld]++
				}
				if h, _ := st.Head("k"); st.fail != nil && h.Version != (record.Version{}) {
					w.trace = append(w.trace, "full")
				}
			}
			f.stop()
		})
	}
	if said[never] < 100 || said[accepted] < 100 {
		t.Errorf("had %v: that shows nothing", said)
	}
}
