package journal

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"

	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// The file has a move of release 0.12, and each entry that its gateway stored for a PUT of old/a, a recursive DELETE of
// old/dir/, and a PUT of old/new. Never replace it.
func TestJournalOfAReleasedVersion(t *testing.T) {
	text, err := os.ReadFile("testdata/d3cb8ad0.json")
	if err != nil {
		t.Fatal(err)
	}
	var stored struct {
		Move    ownership.Move
		Entries []struct {
			Key   string
			Value []byte
		}
	}
	if err := json.Unmarshal(text, &stored); err != nil {
		t.Fatal(err)
	}
	if move := &stored.Move; !move.HasJournal() || move.FirstIndex() != 730 {
		t.Errorf("the move %s has the first index %d, want a journal from index 730", move.ID, move.FirstIndex())
	}
	type write struct {
		spans  []ownership.Span
		isOpen bool
	}
	var got, want []write
	for _, span := range []ownership.Span{ownership.Key("old/a"), ownership.Prefix("old/dir/"), ownership.Key("old/new")} {
		want = append(want, write{[]ownership.Span{span}, true}, write{[]ownership.Span{span}, false})
	}
	for _, each := range stored.Entries {
		if folder := folderOf(stored.Move.ID); !strings.HasPrefix(each.Key, folder) {
			t.Errorf("the entry %s isn't in %s", each.Key, folder)
		}
		e, err := decode(stored.Move.ID, &record.Record{Key: each.Key, Value: each.Value})
		if err != nil {
			t.Fatalf("%s: %v", each.Key, err)
		}
		got = append(got, write{e.Spans(), e.IsOpen})
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the entries are %+v, want %+v", got, want)
	}
}
