package capacity

import (
	"testing"

	"ringkv/hashring"
)

func TestHistoryNeed(t *testing.T) {
	// With a name of 4 bytes, an index entry takes 14, a tombstone 120, and a ballot line 165.
	const key, entry, tombstone, ballot = "a/bc", 14, 120 + 14, 165 + 14
	const overwrite = 2000 + int64(len(`,"created":387317994750934`)) + entry + ballot
	none, current, next := Bytes{}, Bytes{Disk: 1000}, Bytes{Disk: 2000}
	for name, tt := range map[string]struct {
		replaced, written, read Bytes
		want                    HistoryBytes
	}{
		"new key":              {none, next, none, HistoryBytes{ballot, 2000 + entry + ballot, 0}},
		"overwrite":            {current, next, none, HistoryBytes{1000 + entry + ballot, overwrite, 0}},
		"deletion":             {current, none, none, HistoryBytes{1000 + entry + ballot + tombstone, ballot + tombstone, 0}},
		"undo of an overwrite": {current, next, next, HistoryBytes{1000 + entry + ballot, overwrite, 2000 + entry}},
		"undo of a deletion":   {none, next, next, HistoryBytes{ballot + tombstone, 2000 + entry + ballot, 2000 + entry}},
	} {
		need := HistoryNeed{}
		for range 2 {
			need.Add(key, tt.replaced, tt.written, tt.read)
		}
		if got := need[hashring.SlotOf(key)]; len(need) != 1 || got != tt.want.Plus(tt.want) {
			t.Errorf("%s, twice: %+v, want twice %+v", name, need, tt.want)
		}
	}
}
