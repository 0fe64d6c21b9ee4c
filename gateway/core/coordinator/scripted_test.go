package coordinator_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// scripted lets nodes answer the writes they get, one after the other, as a test says, and those
// behind as they would.
type scripted struct {
	*cluster
	mu      sync.Mutex // guards the rest
	answers map[string][]wire.Response
	sent    map[string]*wire.Request // by version
	last    *wire.Request
}

// Send implements coordinator.Peers. A response without a status stands for no answer. Nodes answer
// in the order of their names.
func (s *scripted) Send(
	id, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply,
) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if req.Op == wire.OpWrite {
		s.sent[req.Record.Version.String()], s.last = req, req
	}
	if req.Op != wire.OpWrite || len(s.answers[id]) == 0 {
		s.cluster.Send(id, addr, req, deadline, to)
		return
	}
	reply := wire.Reply{Node: id, Response: s.answers[id][0]}
	s.answers[id] = s.answers[id][1:]
	after := time.Duration(id[0]-'a'+1) * time.Millisecond
	if reply.Response.Status == 0 {
		reply.Err, after = fmt.Errorf("timed out: %w", wire.ErrNoAnswer), time.Until(deadline)
	}
	s.messages.Go(func() {
		time.Sleep(after) // fake time
		to <- reply
	})
}

// holds lets all nodes accept a record.
func (s *scripted) holds(set *placement.ReplicaSet, rec record.Record) {
	s.t.Helper()
	replies := make(chan wire.Reply, len(s.ids))
	for _, id := range s.ids {
		s.cluster.Send(id, "", &wire.Request{Op: wire.OpWrite, ReplicaSet: set, Key: rec.Key,
			Record: rec}, time.Now().Add(time.Second), replies)
	}
	for range s.ids {
		if r := <-replies; r.Err != nil || r.Response.Status != wire.OK {
			s.t.Fatalf("%s answers %v, %v", r.Node, r.Response.Status, r.Err)
		}
	}
}

// What a write comes to by the answers to its copies. Each row in which it is not tried again is
// one in which it may have been seen, or may yet be.
func TestWhatBecomesOfARejectedWrite(t *testing.T) {
	soon := time.Date(2000, 1, 1, 0, 0, 1, 0, time.UTC) // a second after fake time begins
	newer := record.Version{HLC: uint64(soon.UnixMilli()) << 11, Writer: 7}
	rejected := func(had wire.Held) wire.Response {
		return wire.Response{Status: wire.Rejected, Version: newer, EverHeld: had}
	}
	var (
		ok, silence              = wire.Response{Status: wire.OK}, wire.Response{}
		never, accepted, unknown = rejected(wire.HeldNever), rejected(wire.HeldAccepted),
			rejected(wire.HeldUnknown)
		full, notReady, moved = wire.Response{Status: wire.Full},
			wire.Response{Status: wire.NotReady}, wire.Response{Status: wire.OldEpoch}
	)
	type answers = []wire.Response
	for name, row := range map[string]struct {
		writeQuorum int
		answers     []answers // of a, b, c, ...
		attempts    int
		want        error
		none        bool // the error says that the write has no effect
		fresh       bool // there is no newer write, only somebody's promise to refuse ours
	}{
		"enough never held it": {2, []answers{{ok}, {never}, {never}},
			2, nil, false, false},
		"enough never held it, and one says nothing": {2,
			[]answers{{silence}, {never}, {never}}, 2, nil, false, false},
		"enough never held it, nor did the last": {2,
			[]answers{{never}, {never}, {never}}, 2, nil, false, false},
		"all refuse it, and none can tell": {2,
			[]answers{{unknown}, {unknown}, {unknown}}, 2, nil, false, false},
		"one had accepted it, and another does": {2,
			[]answers{{ok}, {never}, {accepted}}, 1, nil, false, false},
		"one can't tell": {2, []answers{{ok}, {never}, {unknown}},
			1, coordinator.ErrOutcomeUnknown, false, false},
		"one says nothing": {2, []answers{{ok}, {never}, {silence}},
			1, coordinator.ErrOutcomeUnknown, false, false},
		"one can't tell, and may have it from another one": {2,
			[]answers{{unknown}, {never}, {silence}}, 1, coordinator.ErrOutcomeUnknown, false, false},
		"so many of five never held it that W can't": {4,
			[]answers{{ok}, {ok}, {never}, {never},
				{silence}}, 1, coordinator.ErrOutcomeUnknown, false, false},
		"a majority of five never held it": {3,
			[]answers{{ok}, {ok}, {never}, {never}, {never}}, 2, nil, false, false},
		"copies in an earlier epoch are in doubt": {2,
			[]answers{{moved, ok}, {silence, never},
				{silence, never}}, 1, coordinator.ErrOutcomeUnknown, false, false},
		"one is stored in an earlier epoch": {2,
			[]answers{{ok, ok}, {notReady, never},
				{moved, never}}, 1, coordinator.ErrOutcomeUnknown, false, false},
		"all copies in an earlier epoch were refused": {2,
			[]answers{{notReady, ok}, {notReady, never}, {moved, never}}, 2, nil, false, false},
		"nothing is stored of either attempt": {2,
			[]answers{{unknown, full}, {unknown, full},
				{unknown, full}}, 2, coordinator.ErrQuorumUnavailable, true, false},
		"the first attempt lies hidden somewhere, and has a void": {2,
			[]answers{{ok, full}, {never, full},
				{never, full}}, 2, coordinator.ErrQuorumUnavailable, true, false},
		"one can't tell, and the key was never written": {2, []answers{{ok}, {never}, {unknown}},
			2, nil, false, true},
		"it is refused twice": {2,
			[]answers{{ok, ok}, {never, never}, {never, never}}, 3, nil, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ids := []string{"a", "b", "c", "d", "e"}[:len(row.answers)]
				s := &scripted{cluster: newCluster(t, 1, len(ids), ids...),
					answers: map[string][]wire.Response{}, sent: map[string]*wire.Request{}}
				set := s.view.Load().ReplicaSet(s.view.Load().Slot("k"))
				later := &placement.ReplicaSet{Epoch: set.Epoch + 1, Nodes: set.Nodes}
				for i, id := range ids {
					for _, resp := range row.answers[i] {
						if resp.Status == wire.OldEpoch {
							resp.ReplicaSet = later
						}
						s.answers[id] = append(s.answers[id], resp)
					}
				}
				if !row.fresh {
					s.holds(set, record.Record{Key: "k", Value: []byte("newer"), Version: newer})
				}
				clock := record.NewClock(time.Now, 1, 5*time.Second)
				co := s.newCoordinator(s.view.Load, s, clock,
					coordinator.Options{Replicas: len(ids), WriteQuorum: row.writeQuorum,
						Timeout: 500 * time.Millisecond})
				_, err := co.Put(t.Context(), valued("k", "v"))
				if (row.want == nil && err != nil) || (row.want != nil && err == nil) {
					t.Errorf("Put = %v, want %v", err, row.want)
				} else if row.want != nil {
					wantError(t, err, row.want, row.none)
				}
				if len(s.sent) != row.attempts {
					t.Errorf("it was sent under %d versions, want %d", len(s.sent), row.attempts)
				}
				if again := row.attempts > 1; s.last.AskedFirst != again || (again &&
					(!s.last.Record.Version.After(newer) || s.last.Base.Compare(newer) < 0)) {
					t.Errorf("the last attempt, at %v and queried: %v, follows %v",
						s.last.Record.Version, s.last.AskedFirst, s.last.Base)
				}
			})
		})
	}
}

// A write that nobody answers ends when its time is up. A large value has more of it.
func TestLargeValuesHaveMoreTime(t *testing.T) {
	for size, want := range map[int]time.Duration{1: time.Second, 1 << 20: 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := &scripted{cluster: newCluster(t, 1, 3, "a", "b", "c"),
				answers: map[string][]wire.Response{"a": {{}}, "b": {{}}, "c": {{}}},
				sent:    map[string]*wire.Request{}}
			co := s.newCoordinator(s.view.Load, s, record.NewClock(time.Now, 1, 5*time.Second),
				coordinator.Options{Timeout: time.Second})
			began := time.Now()
			_, err := co.Put(t.Context(), valued("k", strings.Repeat("v", size)))
			wantError(t, err, coordinator.ErrOutcomeUnknown, false)
			if took := time.Since(began); took.Round(100*time.Millisecond) != want {
				t.Errorf("a PUT of %d bytes gave up after %v, want %v", size, took, want)
			}
		})
	}
}
