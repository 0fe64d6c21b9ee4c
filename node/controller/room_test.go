//go:build !smallring

package controller

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestMovesNeedRoom(t *testing.T) {
	// The small ring is so uneven that an old node gains slots in a join.
	abc, abcd := doc(t, "a b c"), doc(t, "a b c d")
	type rooms = map[string]placement.Room
	at := func(percent int64, ids string, others rooms) rooms {
		for id := range strings.FieldsSeq(ids) {
			others[id] = placement.Room{Used: percent << 30, Free: (100 - percent) << 30}
		}
		return others
	}
	small, large := placement.Room{Free: 10 << 30}, placement.Room{Free: 400 << 30}
	for _, tt := range []struct {
		name      string
		stored    *placement.Document
		passing   string // d is down for too long unless it passes
		rooms     rooms
		unknown   []string
		want, why string
	}{
		{"the copies fit", abcd, "a b c", at(60, "a b c", rooms{}), nil, "1: a b c", "d down"},
		{"they don't", abcd, "a b c", at(80, "a b c", rooms{}), nil, "nothing", "no room for that move: a lacks"},
		{"they would leave no headroom", abcd, "a b c", at(73, "a b c", rooms{}), nil, "nothing", "no room"},
		{"a node hasn't said", abcd, "a b c", at(60, "a b", rooms{}), []string{"c"}, "nothing", "don't say how much room they have: c"},
		{"other files fill a disk", abcd, "a b c", at(0, "a b", rooms{"c": {}}), nil, "nothing", "c lacks"},
		{"a new node comes in without the eviction", abcd, "a b c e", at(95, "a b c", rooms{"e": large}), nil,
			"1: a b c d e", "e joined"},
		{"full disks give data away", abc, "a b c e", at(100, "a b c", rooms{"e": large}), nil, "1: a b c e", "e joined"},
		{"a small disk stays out", abc, "a b c e", at(50, "a b c", rooms{"e": small}), nil, "nothing", "e lacks"},
		{"and keeps no other out", abc, "a b c e+20 f+15", at(50, "a b c", rooms{"e": small, "f": large}), nil,
			"1: a b c f", "f joined"},
		{"or in", abcd, "a b c e", at(50, "a b c", rooms{"e": small}), nil, "1: a b c", "d down"},
	} {
		s := &state{now: noon, replicas: 3, stored: tt.stored, present: candidates(t, tt.passing), changed: before(60),
			remembered:     answers("a b c", tt.stored, "e f", nil),
			rebalanceAfter: time.Minute, down: map[string]time.Time{"d": before(61)}, rooms: tt.rooms, roomUnknown: tt.unknown}
		if d, why, _ := propose(s); line(d) != tt.want || !says(why, tt.why) {
			t.Errorf("%s: propose = %s, %q\nwant %s, %q", tt.name, line(d), why, tt.want, tt.why)
		}
	}

	stuck := &state{now: noon, replicas: 3, stored: abc, present: candidates(t, "a b c e"), changed: before(60),
		remembered: answers("a b c", abc, "e", nil), rooms: at(100, "a", at(50, "b c", rooms{"e": large})),
		progress: map[string]placement.Progress{"a": {Unsettled: 9}, "b": {}, "c": {}}}
	if d, why, _ := propose(stuck); line(d) != "1: a b c e" {
		t.Errorf("a join waits for a move that a full disk blocks: %s, %q", line(d), why)
	}

	s := &state{now: noon, replicas: 3, stored: abcd, present: candidates(t, "a b c d"),
		remembered: answers("a b c d", abcd), rooms: at(80, "a b c d", rooms{})}
	if _, err := s.leave("d", "1"); !refuses(err, "no room for this node's data") {
		t.Errorf("a node leaves disks at 80 %%: %v", err)
	}
	unsure := *s
	unsure.rooms, unsure.roomUnknown = at(10, "a b d", rooms{}), []string{"c"}
	if d, err := unsure.leave("d", "1"); d != nil || err == nil || !strings.Contains(err.Error(), "how much room") {
		t.Errorf("a node leaves although c's room is unknown: %s, %v", line(d), err)
	}
	s.present = candidates(t, "a b c")
	if loss, _, err := s.remove([]string{"d"}); err != nil || loss.NoRoom == "" ||
		!strings.Contains(loss.Detail, "no room for the copies") {
		t.Errorf("a node is removed from disks at 80 %%: %+v, %v", loss, err)
	}
}
