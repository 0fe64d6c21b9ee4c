package asof

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
)

// Times are seconds in these tests, and so are versions.
func at(seconds int) time.Time           { return time.Unix(int64(seconds), 0) }
func version(seconds int) record.Version { return record.At(at(seconds)) }

// lines reads a text such as "x5 x8 y7-deleted": key x at 5 and at 8, and key y, deleted at 7.
func lines(text string) (out []Line) {
	for word := range strings.FieldsSeq(text) {
		word, what, _ := strings.Cut(word, "-")
		seconds, err := strconv.Atoi(word[1:])
		if err != nil {
			panic(err)
		}
		out = append(out, Line{Key: word[:1], Version: version(seconds),
			Deleted: what == "deleted", Damaged: what == "damaged"})
	}
	return out
}

func place(text string) *Place {
	if text == "" {
		return nil
	}
	l := lines(text)[0]
	return &Place{l.Key, l.Version}
}

func abc(int) []string { return []string{"a", "b", "c"} }

func TestMerge(t *testing.T) {
	for name, row := range map[string]struct {
		a, b         string // what the nodes a and b answer to a query from 10 on
		aNext, bNext string
		want, next   string
	}{
		"equal versions are one write":     {a: "x11 x15", b: "x11 y12", want: "x11 x15 y12"},
		"one node alone may have it":       {b: "x11", want: "x11"},
		"the newest base counts":           {a: "x7 x15", b: "x9", want: "x9 x15"},
		"also if it's a deletion":          {a: "x7", b: "x9-deleted", want: "x9-deleted"},
		"also if nobody can read it":       {a: "x7", b: "x9-damaged", want: "x9-damaged"},
		"who says nothing deletes nothing": {a: "", b: "x7", want: "x7"},
		"what can be read is better":       {a: "x9-damaged", b: "x9", want: "x9"},
		"whoever it is":                    {a: "x12", b: "x12-damaged", want: "x12"},
		"keys are in order":                {a: "m11 z11", b: "a11 n11", want: "a11 m11 n11 z11"},
		"the earliest end counts": {a: "x11", aNext: "x11",
			b: "x11 x12", want: "x11", next: "x11"},
		"of both": {a: "x11 y12", aNext: "y12",
			b: "x11", bNext: "x11", want: "x11", next: "x11"},
		"an end is behind all bases": {a: "x7", aNext: "x10", b: "x9 x11", want: "x9", next: "x10"},
		"a page may be empty":        {aNext: "a11", b: "x11", next: "a11"},
	} {
		t.Run(name, func(t *testing.T) {
			u := Union{Query: Query{From: version(10), To: version(20)}, Replicas: abc,
				Answers: map[string]*Answer{
					"a": {Same: true, Since: at(0), Lines: lines(row.a), Next: place(row.aNext)},
					"b": {Same: true, Since: at(0), Lines: lines(row.b), Next: place(row.bNext)},
				}}
			got, next := u.Merge()
			if fmt.Sprint(got) != fmt.Sprint(lines(row.want)) ||
				fmt.Sprint(next) != fmt.Sprint(place(row.next)) {
				t.Errorf("Merge = %v up to %v, want %s up to %s", got, next, row.want, row.next)
			}
		})
	}
}

// A query for one key, or for all if there is none. Only the slot of x has moved.
//
// How many nodes are enough doesn't depend on -write-quorum. If that is 3, all replicas have each
// answered write. But one node alone may have missed a move, and all writes since.
func TestKnown(t *testing.T) {
	slot := hashring.SlotOf("x")
	since := func(seconds int) *Answer { return &Answer{Same: true, Since: at(seconds)} }
	late := func(seconds int) *Answer {
		return &Answer{Same: true, Since: at(1), Late: map[int]time.Time{slot: at(seconds)}}
	}
	moving := &Answer{Same: true, Since: at(1), Others: []int{slot}}
	elsewhere := &Answer{Since: at(1)} // it knows another placement
	nothing := &Answer{Same: true}     // it keeps no past
	const tooFew, never = -1, -2
	for name, row := range map[string]struct {
		a, b, c *Answer
		key     string
		want    int // seconds, with 5 for clocks that differ
	}{
		"two replicas are enough":         {since(10), since(20), nil, "x", 25},
		"the best two count":              {since(10), since(20), since(11), "x", 16},
		"one is too few":                  {since(10), nil, nil, "x", tooFew},
		"a replica may be late":           {since(10), late(30), nil, "x", 35},
		"that counts for a folder":        {since(10), late(30), nil, "", 35},
		"and not for keys of other slots": {since(10), late(30), nil, "y", 15},
		"a slot may be moving":            {since(10), moving, nil, "x", tooFew},
		"that, too, counts for a folder":  {since(10), moving, nil, "", tooFew},
		"only a has missed a move":        {since(10), moving, elsewhere, "x", tooFew},
		"a node may keep nothing":         {since(10), nothing, nil, "x", never},
		"others make up for it":           {since(10), nothing, since(20), "x", 25},
	} {
		t.Run(name, func(t *testing.T) {
			u := Union{Query: Query{Key: row.key}, Replicas: abc,
				Answers: map[string]*Answer{"a": row.a, "b": row.b, "c": row.c}}
			want := version(row.want)
			switch row.want {
			case tooFew:
				want = record.Version{}
			case never:
				want = Never
			}
			if got, ok := u.Known(); got != want || ok != (row.want != tooFew) {
				t.Errorf("Known = %v, %v, want %v", got, ok, want)
			}
			if row.key == "x" { // so it is if somebody asks for all keys of its slot
				u.Query = Query{}
				u.Query.Slots.Add(slot)
				if got, _ := u.Known(); got != want {
					t.Errorf("Known of the slot = %v, want %v", got, want)
				}
			}
		})
	}
}

// The node c has a new disk, and backfills.
func TestAnAnswerThatDoesNotCountEndsNoPage(t *testing.T) {
	source := &Answer{Same: true, Since: at(1), Lines: lines("x11 y12"), Next: place("y12")}
	u := Union{Query: Query{From: version(10)}, Replicas: abc, Answers: map[string]*Answer{"a": source, "b": source,
		"c": {Same: true, Since: at(20), Lines: lines("x11"), Next: place("x11")}}}
	if got, next := u.Merge(); fmt.Sprint(got, next) != fmt.Sprint(source.Lines, source.Next) {
		t.Errorf("Merge = %v, %v, want the whole page of the sources", got, next)
	}
}

// What a node says of a slot counts only if the node speaks for it.
func TestMergeLeavesOutWhoDoesNotSpeak(t *testing.T) {
	slot := hashring.SlotOf("x")
	late := map[int]time.Time{slot: at(6)}
	for name, row := range map[string]struct {
		node   string
		answer Answer
		want   string
	}{
		"it does":              {"c", Answer{Same: true, Since: at(5)}, "x7 y7"},
		"too late":             {"c", Answer{Same: true, Since: at(6)}, ""},
		"late in a slot":       {"c", Answer{Same: true, Late: late}, "y7"},
		"the slot is moving":   {"c", Answer{Same: true, Others: []int{slot}}, "y7"},
		"in another placement": {"c", Answer{}, ""},
		"it isn't a replica":   {"d", Answer{Same: true}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			row.answer.Lines = lines("x7 y7")
			if row.answer.Since.IsZero() {
				row.answer.Since = at(1)
			}
			u := Union{Query: Query{From: version(10)}, Replicas: abc,
				Answers: map[string]*Answer{row.node: &row.answer}}
			if got, _ := u.Merge(); fmt.Sprint(got) != fmt.Sprint(lines(row.want)) {
				t.Errorf("Merge = %v, want %s", got, row.want)
			}
		})
	}
}
