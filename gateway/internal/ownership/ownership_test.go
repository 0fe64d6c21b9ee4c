package ownership

import (
	"encoding/json"
	"testing"
	"time"

	"ringkv/gateway/record"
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
		{"app/", true, second}, {"again", true, third},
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
	f.Add(`null`, "/")
	f.Fuzz(func(t *testing.T, value, key string) {
		rec := record.Record{Version: record.Version{HLC: 1}, Value: []byte(value)}
		decoded, err := Decode(rec)
		if err != nil {
			return
		}
		view := NewView(decoded, Flags{FromConsul: Folders{""}})
		in, at := view.StoreOf(key), view.Locate(Prefix(key))
		if in == Unknown && !at.Lost || in == Consul && (!at.InConsul || Reserved.Contain(key)) ||
			in == Ringkv && !at.InRingkv {
			t.Fatalf("with %q, the key %q is in %q, and its prefix at %+v", value, key, in, at)
		}
		if rec.Value, err = json.Marshal(decoded); err == nil { // it fails for some time zones
			if _, err := Decode(rec); err != nil {
				t.Fatalf("%q was written back as %q: %v", value, rec.Value, err)
			}
		}
	})
}

func TestTheFirstRuleThatAppliesDecides(t *testing.T) {
	table := &Table{Folders: Entries{"app/": {In: Consul}, "app/db/": {In: Ringkv, Turn: 1}, "old/": {In: Consul},
		"": {In: Consul}}, Enforced: Folders{"app/"}, Entering: Folders{"new/"}, Pins: Patterns{"locks/", "*/.lock"}}
	with := NewView(table, Flags{FromConsul: Folders{""}, ConsulKeys: Patterns{"locks/"}})
	without := NewView(table, Flags{})
	for _, c := range []struct {
		view    *View
		key     string
		pin     Pin
		store   Store
		refused bool
	}{
		{with, "locks/a", PinnedHere, Consul, false},
		{with, "app/db/.lock", PinnedElsewhere, Ringkv, false},
		{with, "ringkv/a", NotPinned, Ringkv, false},
		{with, "app/a", NotPinned, Consul, false},
		{with, "app/db/a", NotPinned, Ringkv, false},
		{with, "old/a", NotPinned, Consul, false},
		{without, "locks/a", PinnedElsewhere, Ringkv, false},
		{without, "app/a", NotPinned, Consul, true},
		{without, "app/db/a", NotPinned, Ringkv, false},
		{without, "new/a", NotPinned, Consul, true},
		{without, "old/a", NotPinned, Ringkv, false}, // its entry isn't enforced
	} {
		pin, store, refused := c.view.Pin(c.key), c.view.StoreOf(c.key), c.view.Locate(Key(c.key)).Refused
		if pin != c.pin || store != c.store || refused != c.refused {
			t.Errorf("with %+v, %s has the pin %d and the store %s, and is refused: %t. Want %d, %s, %t",
				c.view.Flags, c.key, pin, store, refused, c.pin, c.store, c.refused)
		}
	}
}
