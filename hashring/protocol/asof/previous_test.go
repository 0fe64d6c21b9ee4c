package asof

import (
	"reflect"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

// The slot of x has moved from a, b and c to a, d and e at 100. The query is for 50 and later.
func TestPreviousReplicasStandInForNewOnes(t *testing.T) {
	slot := hashring.SlotOf("x")
	stayed := func(text string) *Answer { return &Answer{Same: true, Since: at(0), Lines: lines(text)} }
	joined := func(retains, covers int, text string) *Answer {
		return &Answer{Same: true, Since: at(retains), Late: map[int]time.Time{slot: at(covers)}, Lines: lines(text)}
	}
	former := func(covers int, text string) *Answer {
		return &Answer{Same: true, Since: at(0), Former: map[int]time.Time{slot: at(covers)}, Lines: lines(text)}
	}
	stillWriting := former(0, "x7")
	stillWriting.Others = []int{slot}
	const refused = "refused"
	for name, row := range map[string]struct {
		answers map[string]*Answer
		filter  Filter
		want    string
	}{
		"a majority of both sets has all writes": {want: "x9 x60 x120",
			answers: map[string]*Answer{"a": stayed("x7 x60"), "b": former(0, "x9"), "d": joined(0, 100, "x60 x120")}},
		"no replica has to stay": {want: "x9 x60", answers: map[string]*Answer{
			"b": former(0, "x9"), "c": former(0, "x7 x60"), "d": joined(0, 100, "x60"), "e": joined(0, 100, "x60")}},
		"one previous replica isn't enough": {want: refused,
			answers: map[string]*Answer{"a": stayed("x7"), "d": joined(0, 100, ""), "e": joined(0, 100, "")}},
		"one present replica isn't enough": {want: refused,
			answers: map[string]*Answer{"a": stayed("x7"), "b": former(0, "x7"), "c": former(0, "x7")}},
		"a former replica has freed the slot": {want: refused,
			answers: map[string]*Answer{"a": stayed("x7"), "b": stayed(""), "d": joined(0, 100, "")}},
		"a former replica came too late": {want: refused,
			answers: map[string]*Answer{"a": stayed("x7"), "b": former(60, "x7"), "d": joined(0, 100, "")}},
		"a former replica still accepts writes": {want: refused,
			answers: map[string]*Answer{"a": stayed("x7"), "b": stillWriting, "d": joined(0, 100, "")}},
		"a new replica has evicted later writes": {want: refused,
			answers: map[string]*Answer{"a": stayed("x7"), "b": former(0, "x7"), "d": joined(60, 100, "")}},
		"a former replica can't filter": {want: refused, filter: Replaced,
			answers: map[string]*Answer{"a": stayed("x7"), "b": former(0, ""), "d": joined(0, 100, "")}},
		"the present replicas know that the key is gone": {want: "", answers: map[string]*Answer{
			"a": stayed(""), "b": former(0, "x7"), "c": former(0, "x7"), "d": joined(0, 20, "")}},
	} {
		t.Run(name, func(t *testing.T) {
			u := Union{Query: Query{Key: "x", From: version(50), To: version(200), Filter: row.filter}, Previous: abc,
				Replicas: func(int) []string { return []string{"a", "d", "e"} }, Answers: row.answers}
			from, ok := u.Known()
			if covered := ok && !from.After(u.Query.From); covered != (row.want != refused) {
				t.Fatalf("the answers are complete from %v on (%v), want %s", from.Time().Unix(), ok, row.want)
			}
			if got, _ := u.Merge(); row.want != refused && !reflect.DeepEqual(got, lines(row.want)) {
				t.Errorf("the lines are %v, want %s", got, row.want)
			}
			if former := row.answers["b"]; row.want != refused && row.want != "" {
				former.Next = place("x55")
				if _, next := u.Merge(); next != former.Next {
					t.Errorf("the page ends at %v, want where that of the former replica does", next)
				}
			}
		})
	}
}

// The slot of x has moved from a, b and c to a, b and d, and after the death of a to b, c and d. The query is for 50
// and later.
func TestAChainOfReplicaSets(t *testing.T) {
	slot := hashring.SlotOf("x")
	replica := func(covers int, text string) *Answer {
		return &Answer{Same: true, Since: at(0), Late: map[int]time.Time{slot: at(covers)}, Lines: lines(text)}
	}
	returned := func(text string) *Answer {
		a := replica(150, text)
		a.Former, a.Inherited = map[int]time.Time{slot: at(0)}, map[int]record.Version{slot: version(40)}
		return a
	}
	evicted := &Answer{Same: true, Since: at(0), Former: map[int]time.Time{slot: at(0)}}
	const refused = "refused"
	for name, row := range map[string]struct {
		answers map[string]*Answer
		want    string
	}{
		"a majority of each set": {want: "x9 x60 x120",
			answers: map[string]*Answer{"b": replica(0, "x7 x60"), "c": returned("x9"), "d": replica(100, "x120")}},
		"the set in between lacks one": {want: refused,
			answers: map[string]*Answer{"b": replica(0, "x7"), "c": returned("x9")}},
		"c had freed the slot": {want: refused,
			answers: map[string]*Answer{"b": replica(0, "x7"), "c": replica(150, ""), "d": replica(100, "")}},
		"c has backfilled, and b came late": {want: "x9",
			answers: map[string]*Answer{"a": evicted, "b": replica(70, ""), "c": replica(0, "x9")}},
		"c has missed the deletion": {want: "",
			answers: map[string]*Answer{"a": evicted, "b": replica(0, ""), "c": returned("x9")}},
	} {
		t.Run(name, func(t *testing.T) {
			sets := []*placement.ReplicaSet{{Nodes: abc(0)}, {Nodes: []string{"a", "b", "d"}}}
			u := Union{Query: Query{Key: "x", From: version(50), To: version(200)}, Answers: row.answers,
				Replicas: func(int) []string { return []string{"b", "c", "d"} },
				Previous: func(int) []string { return sets[1].Nodes },
				earlier:  func(int) []*placement.ReplicaSet { return sets }}
			from, ok := u.Known()
			if covered := ok && !from.After(u.Query.From); covered != (row.want != refused) {
				t.Fatalf("the answers are complete from %v on (%v), want %s", from.Time().Unix(), ok, row.want)
			}
			if got, _ := u.Merge(); row.want != refused && !reflect.DeepEqual(got, lines(row.want)) {
				t.Errorf("the lines are %v, want %s", got, row.want)
			}
		})
	}
}
