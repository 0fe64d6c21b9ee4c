package lineage

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/integration/harness/tier"
)

func stored(key string, n uint64) Event {
	return Event{Key: key, Version: v(n), Stored: true, Accepted: true, Epoch: 1}
}

// series returns n stored versions of key, from first on.
func series(key string, first uint64, n int) []Event {
	events := make([]Event, n)
	for i := range events {
		events[i] = stored(key, first+uint64(i))
	}
	return events
}

// neighbor returns another key of the slot of k.
func neighbor() string {
	for i := 0; ; i++ {
		if key := fmt.Sprint(i); hashring.SlotOf(key) == hashring.SlotOf("k") {
			return key
		}
	}
}

// Each row asks for the links of k from version 5 on.
func TestSince(t *testing.T) {
	tier.CI(t)
	one := func(e ...Event) []Event { return e }
	near, refusal := neighbor(), Event{Key: "k", Version: v(7)}
	for _, row := range []struct {
		name     string
		atStart  uint64
		events   []Event
		links    int
		complete bool
	}{
		{"an empty log", 0, nil, 0, true},
		{"older versions are left out", 0, series("k", 3, 5), 3, true},
		{"other keys are left out", 0, one(stored("k", 5), stored(near, 4), stored(near, 6)), 1, true},
		{"a late refusal doesn't end the search", 0,
			one(stored("k", 6), Event{Key: "k", Version: v(2)}, refusal), 2, true},
		{"a restart before the write", 4, series("k", 6, 1), 1, true},
		{"a restart after the write", 5, series("k", 6, 1), 1, false},
		{"an older version was stored after the restart", 9, series("k", 4, 2), 1, true},
		{"the ring is just full", 0, append(one(stored("k", 5)), series("far", 1, logSize-1)...), 1, true},
		{"the ring has lost the write", 0,
			append(series("k", 5, 2), series("far", 1, logSize-1)...), 1, false},
		{"the ring has lost older versions", 0,
			append(series("k", 4, 2), series("far", 1, logSize-1)...), 1, true},
		{"the ring has lost a refusal", 0, append(one(refusal), series("far", 1, logSize)...), 0, true},
		{"the ring has lost a newer version of the slot", 0,
			append(one(stored(near, 6), stored("k", 5)), series("far", 1, logSize-1)...), 1, false},
		{"the ring has turned twice", 0,
			append(series("far", 1, 2*logSize+7), series("k", 5, 2)...), 2, true},
		{"as many links as a report may have", 0, series("k", 4, MaxLinks+1), MaxLinks, true},
		{"one link too many", 0, series("k", 4, MaxLinks+2), MaxLinks, false},
	} {
		l := NewLog(v(row.atStart))
		for _, e := range row.events {
			l.Add(e)
		}
		if links, complete := l.Since("k", v(5), 1); len(links) != row.links || complete != row.complete {
			t.Errorf("%s: %d links, complete: %t; want %d, %t", row.name, len(links), complete,
				row.links, row.complete)
		}
	}
}

func TestLinksAreAcceptedOnlyInTheEpochOfTheWrite(t *testing.T) {
	l, parent := NewLog(v(0)), ParentOf(plain(3))
	l.Add(Event{Key: "k", Version: v(5), Parent: parent, Stored: true, Accepted: true, Epoch: 1})
	l.Add(Event{Key: "k", Version: v(6), Stored: true, Epoch: 1})
	l.Add(Event{Key: "k", Version: v(7), Stored: true, Accepted: true, Epoch: 2})
	want := []Link{{v(7), nil, false}, {v(6), nil, false}, {v(5), parent, true}}
	if links, _ := l.Since("k", v(5), 1); !slices.Equal(links, want) {
		t.Errorf("links %v, want %v", links, want)
	}
}
