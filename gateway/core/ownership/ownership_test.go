package ownership

import (
	"encoding/json"
	"maps"
	"reflect"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

func TestEachPinKeepsItsEndThroughALoss(t *testing.T) {
	first := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	second, third := first.Add(time.Hour), first.Add(2*time.Hour)
	var lost, restored Table
	lost.EndPins(Patterns{"locks/", "again/"}, first)
	lost.EndPins(Patterns{"*/.lock"}, second)
	lost.EndPins(Patterns{"again/"}, third)
	restored.TakePinsOf(&lost)
	view := NewView(&restored, Flags{})
	for _, c := range []struct {
		name     string
		isPrefix bool
		want     time.Time
	}{
		{"locks/a", false, first}, {"locks/.lock", false, second}, {"again/a", false, third},
		{"app/a", false, time.Time{}}, {"again", false, time.Time{}},
		{"app/", true, time.Time{}}, {"locks/", true, first}, {"again", true, third},
	} {
		if got := view.PinnedUntil(Span{c.name, c.isPrefix}); !got.Equal(c.want) {
			t.Errorf("PinnedUntil(%q, %t) = %v, want %v", c.name, c.isPrefix, got, c.want)
		}
	}
}

func FuzzDecodeTable(f *testing.F) {
	f.Add(`{"format":1,"folders":{"":{"in":"consul","turn":0,"since":"2026-12-21T09:00:00Z"},`+
		`"app/":{"in":"ringkv","turn":1,"consul_index":812}},`+
		`"move":{"id":"x","folder":"web/","to":"ringkv","step":"closed","hold":"5s"}}`, "app/a")
	f.Add(`{"format":1,"folders":{"/":{"in":"ringkv"},"ringkv/x/":{"in":"consul"}}}`, "ringkv/x/a")
	f.Add(`{"format":1,"folders":{"a":{}},"move":{}}`, "")
	f.Add(`{"format":1,"folders":{"a/":{"in":"ringkv","since":"2026-12-21T09:00:00+00:00"}},`+
		`"enforced":[],"ties":{}}`, "a/")
	f.Add(tableWithAllFields, "app/a")
	f.Add(`null`, "/")
	f.Fuzz(func(t *testing.T, value, key string) {
		rec := record.Record{Version: record.Version{HLC: 1}, Value: []byte(value)}
		decoded, err := Decode(rec)
		if err != nil {
			return
		}
		view := NewView(decoded, Flags{FromConsul: Folders{""}})
		in, at := view.StoreOf(key), view.Locate(Prefix(key))
		if (in == Unknown && !at.Lost) || (in == Consul && (!at.InConsul || Reserved.Contain(key))) ||
			(in == Ringkv && !at.InRingkv) {
			t.Fatalf("with %q, the key %q is in %q, and its prefix at %+v", value, key, in, at)
		}
		if rec.Value, err = json.Marshal(decoded); err != nil { // it fails for some time zones
			return
		}
		again, err := Decode(rec)
		if err != nil {
			t.Fatalf("%q was written back as %q: %v", value, rec.Value, err)
		}
		if got, want := normalized(*again), normalized(*decoded); !reflect.DeepEqual(got, want) {
			t.Fatalf("%q was written back as %q, which is\n%+v, want\n%+v", value, rec.Value, got, want)
		}
	})
}

// normalized returns a table without the differences that have no meaning: its times are in UTC, and its optional lists
// and maps are nil if they are empty.
func normalized(t Table) Table {
	t.Folders, t.PinsUntil = maps.Clone(t.Folders), maps.Clone(t.PinsUntil)
	for folder, entry := range t.Folders {
		entry.Since = entry.Since.UTC()
		t.Folders[folder] = entry
	}
	for pin, until := range t.PinsUntil {
		t.PinsUntil[pin] = until.UTC()
	}
	for _, field := range reflect.ValueOf(&t).Elem().Fields() {
		if kind := field.Kind(); (kind == reflect.Slice || kind == reflect.Map) && field.Len() == 0 {
			field.SetZero()
		}
	}
	return t
}

// tableWithAllFields has each field of the format, in the order in which it is written.
const tableWithAllFields = `{"format":1,"folders":{"app/":{"in":"unknown","turn":2,"since":"2026-12-21T09:00:00.5Z",` +
	`"consul_index":812,"no_copy":true,"release":"r","marked":true,"locks":5,"was":"ringkv"}},` +
	`"move":{"id":"x","folder":"web/","to":"ringkv","step":"drain","hold":"1.5s"},` +
	`"enforced":["app/"],"entering":["new/"],"consul_keys":["locks/","*/.lock"],"clear_consul_keys":["locks/"],` +
	`"former_consul_keys":{"old/":1},"consul_keys_until":{"old/":"2026-12-20T09:00:00Z"},"ties":{"app/lock":"app/"}}`

// FuzzDecodeTable can't notice a field that Decode drops, since both of its tables lack that field.
func TestATableIsWrittenBackAsItWasRead(t *testing.T) {
	decoded, err := Decode(record.Record{Version: record.Version{HLC: 1}, Value: []byte(tableWithAllFields)})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(decoded); err != nil || string(got) != tableWithAllFields {
		t.Errorf("the table was written back as\n%s (%v), want\n%s", got, err, tableWithAllFields)
	}
}

func TestTheFirstRuleThatAppliesDecides(t *testing.T) {
	table := &Table{Folders: Entries{"app/": {In: Consul}, "app/db/": {In: Ringkv, Turn: 1}, "old/": {In: Consul},
		"": {In: Consul}}, Enforced: Folders{"app/"}, Entering: Folders{"new/"}, Pins: Patterns{"locks/", "*/.lock"}}
	with := NewView(table, Flags{FromConsul: Folders{""}})
	without := NewView(table, Flags{})
	for _, c := range []struct {
		view    *View
		key     string
		pin     bool
		store   Store
		refused bool
	}{
		{with, "locks/a", true, Consul, false},
		{with, "app/db/.lock", true, Ringkv, false},
		{with, "ringkv/a", false, Ringkv, false},
		{with, "app/a", false, Consul, false},
		{with, "app/db/a", false, Ringkv, false},
		{with, "old/a", false, Consul, false},
		{without, "locks/a", true, Ringkv, false},
		{without, "app/a", false, Consul, true},
		{without, "app/db/a", false, Ringkv, false},
		{without, "new/a", false, Consul, true},
		{without, "old/a", false, Ringkv, false}, // its entry isn't enforced
	} {
		pin, store, refused := c.view.IsPinned(c.key), c.view.StoreOf(c.key), c.view.Locate(Key(c.key)).Refused
		if pin != c.pin || store != c.store || refused != c.refused {
			t.Errorf("with %+v, %s is pinned: %t, has the store %s, and is refused: %t. Want %t, %s, %t",
				c.view.Flags, c.key, pin, store, refused, c.pin, c.store, c.refused)
		}
	}
}
