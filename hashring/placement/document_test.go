package placement

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// list returns nodes named by the words of ids, each "id" or "id/disk", of weight 1.
func list(ids string) []Node {
	var out []Node
	for word := range strings.FieldsSeq(ids) {
		id, disk, _ := strings.Cut(word, "/")
		out = append(out, Node{ID: id, Weight: 1, Disk: disk})
	}
	return out
}

func first(t testing.TB, nodes []Node, replicas int) *Document {
	t.Helper()
	d, err := First(nodes, replicas, "first")
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func next(t testing.TB, d *Document, nodes []Node) *Document {
	t.Helper()
	n, err := Next(d, nodes, "next")
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// chain returns the document at the end of a chain of generations, one for each list.
func chain(t testing.TB, replicas int, lists ...string) *Document {
	t.Helper()
	d := first(t, list(lists[0]), replicas)
	for _, l := range lists[1:] {
		d = next(t, d, list(l))
	}
	return d
}

func TestDocumentReadsWhatItWrote(t *testing.T) {
	d := first(t, []Node{{ID: "b", Weight: 2, Zone: "z<1>", Disk: "d2"}, {ID: "a", Weight: 1}}, 3)
	d = next(t, d, list("a b c"))
	data, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Parse(data)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, d) {
		t.Errorf("Parse(Encode(d)) = %+v, want %+v", got, d)
	}
}

func TestParseTakesTheJSONOfAnyWriter(t *testing.T) {
	d := chain(t, 3, "a b", "a b c")
	compact, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	more := strings.Replace(string(compact), `{`, `{"unheard_of":["x"], `, 1)
	got, err := Parse([]byte(more + " \n"))
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, d) {
		t.Errorf("Parse = %+v, want %+v", got, d)
	}
}
