package oracle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Each history begins with a wrong turn, or has no order at all, so the search has to back out of all
// that follows.
func TestHardHistoriesTakeFewSteps(t *testing.T) {
	const many = 30
	sessions := Sessions{}
	var contenders, unseen []Request
	for i := range int64(many) {
		id, at := fmt.Sprint(i), 100+20*i
		sessions[id] = Session{Delete: true, Ended: at + 10}
		contenders = append(contenders, request(at, Acquire, "f/"+id, id, id))
		unseen = append(unseen, request(at, Set, dataKey, id, "").ends(Unknown),
			request(at+10, Set, dataKey, "after "+id, ""))
	}
	for name, middle := range map[string][]Request{
		"contenders whose sessions have ended": contenders,
		"unknown writes that nobody has seen":  append(unseen, request(900, Remove, dataKey, "", "")),
	} {
		for last, legal := range map[string]bool{"a": true, "b": true, "nobody's": false} {
			s := newOrderSearch(slices.Concat(
				[]Request{request(0, Set, "f/.lock", "a", ""), request(1, Set, "f/.lock", "b", "")}, middle,
				[]Request{lists(1000, 1005, map[string]Entry{"f/.lock": {Value: last}})}), sessions, 0)
			if got := s.explains(); got != legal || s.tried > maxTried/100 {
				t.Errorf("%s, then the value %q: legal = %v after %d steps, want %v within %d", name, last,
					got, s.tried, legal, maxTried/100)
			}
		}
	}
}

func TestPruningKeepsTheVerdict(t *testing.T) {
	const histories = 3000
	right := 0
	for seed := range uint64(histories) {
		requests, sessions := randomRequests(rand.New(rand.NewPCG(seed, 3)))
		want := newOrderSearch(requests, sessions, 0).explainsUnpruned(map[string]bool{})
		if got := newOrderSearch(requests, sessions, 0).explains(); got != want {
			t.Fatalf("seed %d: legal = %v, but %v without pruning, with the sessions %+v:%s", seed, got,
				want, sessions, requestListing(requests, Never))
		}
		if want {
			right++
		}
	}
	if right < histories/5 || right > histories*4/5 {
		t.Errorf("%d of %d histories are right, want many of both kinds", right, histories)
	}
}

// explainsUnpruned is explains by trying every ready step and every move in every position.
func (s *orderSearch) explainsUnpruned(tried map[string]bool) bool {
	ready, due := s.ready()
	if due == nil {
		return true
	}
	position, unknown := s.position()
	if position += string(unknown); tried[position] {
		return false
	}
	tried[position] = true
	moves := s.moves(ready, s.keys, due.Return)
	for _, st := range ready {
		if s.fitsUnchanged(st) {
			moves = append(moves, move{st, st.Key, s.state[st.Key]})
		}
	}
	return slices.ContainsFunc(moves, func(m move) bool {
		return s.with(m, func() bool { return s.explainsUnpruned(tried) })
	})
}

// randomRequests plays overlapping requests on three keys, one each 10 ns. Some are noted at the wrong
// time, which may or may not have an explanation.
func randomRequests(rng *rand.Rand) (requests []Request, sessions Sessions) {
	keys, ids := []string{"f/.lock", "f/a", "f/b"}, []string{"s", "t", "u"}
	sessions = Sessions{}
	for _, id := range ids {
		sessions[id] = Session{Delete: rng.IntN(2) == 0, Delay: time.Duration(20 * rng.IntN(2)),
			Ended: rng.Int64N(150)}
	}
	store := newOrderSearch(nil, sessions, 0)
	for now := int64(0); now < 120; now += 10 {
		for _, m := range store.moves(nil, keys, now) {
			if rng.IntN(2) == 0 {
				store.state[m.key] = m.next
			}
		}
		r := Request{Verb: Verb(rng.IntN(int(Release) + 1)), Key: keys[rng.IntN(3)], Value: fmt.Sprint(now),
			Call: now - rng.Int64N(30), Return: now + rng.Int64N(30), Outcome: OK, Seen: map[string]Entry{}}
		switch other := keys[rng.IntN(3)]; {
		case r.reads():
			for key, c := range store.state {
				if c.Entry != (Entry{}) && (r.Verb == List || key == r.Key) {
					r.Seen[key] = c.Entry
				}
			}
		case r.Verb == Acquire, r.Verb == Release && rng.IntN(2) == 0:
			r.Session = ids[rng.IntN(3)]
		case r.Verb == Release:
			r.Verb, r.Session = Acquire, ids[rng.IntN(3)]
		case rng.IntN(3) == 0:
			r.If = []Condition{{Key: other, Entry: store.state[other].Entry}}
		case rng.IntN(2) == 0:
			r.If = []Condition{{Key: other, Session: ids[rng.IntN(3)]}}
		}
		if !r.reads() {
			if r.Refused = !store.mayWrite(&r); rng.IntN(4) == 0 {
				r.Outcome = Unknown
			}
			if !r.Refused && (r.Outcome == OK || rng.IntN(2) == 0) {
				store.state[r.Key] = written(store.state[r.Key], &r)
			}
			r.Refused = r.Refused && r.Outcome == OK
		}
		if rng.IntN(8) == 0 {
			shift := rng.Int64N(120) - 60
			r.Call, r.Return = r.Call+shift, r.Return+shift
		}
		requests = append(requests, r)
	}
	return requests, sessions
}
