package replica_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/internal/replicatest"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// An archive is a store that knows one old line.
type archive struct {
	*troubledStore
	key     string
	since   time.Time
	counts  store.Counts // what it was told of the key's slot
	reading func()       // is called while the store reads
}

func (a *archive) Stats() store.Stats { return store.Stats{PastSince: a.since} }

func (a *archive) Past(_ context.Context, _ asof.Query, counts func(int) store.Counts) (
	[]asof.Line, *asof.Place, error) {
	a.counts = counts(hashring.SlotOf(a.key))
	a.reading()
	return []asof.Line{{Key: a.key}}, nil, nil
}

// placed returns two views. Node d is in the first one only.
func placed(t *testing.T) (views [2]*placement.View) {
	t.Helper()
	doc, err := placement.First(replicatest.NodesOf("a", "b", "c", "d"), 3, "test")
	for i := range views {
		if err == nil {
			views[i], err = placementtest.NewView(doc, &placement.Snapshot{})
		}
		if err != nil {
			t.Fatal(err)
		}
		doc, err = placement.Next(doc, replicatest.NodesOf("a", "b", "c"), "test")
	}
	return views
}

// Node a is asked what a key was an hour ago. All times are in minutes before now, 0 for none.
func TestPastSaysWhatIsKnownOfASlot(t *testing.T) {
	views, now := placed(t), time.Now().UTC()
	ago := func(minutes float64) (at time.Time) {
		if minutes > 0 {
			at = now.Add(-time.Duration(minutes * float64(time.Minute)))
		}
		return at
	}
	for name, tt := range map[string]struct {
		began, since, dropped float64 // of the store's past, and of the slot's state
		is                    string  // the slot; empty for in sync
		want                  string
	}{
		"in sync":              {began: 99, since: 70, want: "1 line"},
		"late":                 {began: 99, since: 50, want: "1 line, late since 50"},
		"late if a clock is":   {began: 99, since: 60.05, want: "1 line, late since 60"},
		"no later than others": {began: 40, since: 50, want: "1 line"},
		"since nobody knows":   {began: 99, want: "1 line, late since 0"},
		"dropped and back":     {began: 99, since: 50, dropped: 55, want: "1 line, late since 50"},
		"back for long":        {began: 99, since: 70, dropped: 75, want: "1 line"},
		"behind":               {began: 99, since: 70, is: "behind", want: "1 line, moving"},
		"caught up meanwhile":  {began: 99, since: 70, is: "caught up", want: "1 line, moving"},
		"promised meanwhile":   {began: 99, since: 70, is: "promised", want: "1 line, moving"},
		"placed meanwhile":     {began: 99, since: 70, is: "placed", want: "0 line, unlike"},
		"copied meanwhile":     {began: 99, since: 50, is: "copied", want: "1 line, late since 50"},
		"backfill replaced":    {began: 99, since: 50, is: "copied again", want: "1 line, moving"},
		"not a replica":        {began: 99, since: 70, is: "elsewhere", want: "0 line"},
		"without a past":       {since: 70, want: "0 line"},
	} {
		st := &archive{troubledStore: newStore(), since: ago(tt.began)}
		set := new(placement.ReplicaSet)
		for i := 0; !set.Has("d/disk-d") || set.Has("a/disk-a") != (tt.is != "elsewhere"); i++ {
			st.key = fmt.Sprint(i)
			set = views[0].ReplicaSet(hashring.SlotOf(st.key))
		}
		state := replica.State{Promised: set, InSync: set, History: []*placement.ReplicaSet{set},
			Since: ago(tt.since), Dropped: ago(tt.dropped)}
		if tt.is == "behind" || tt.is == "caught up" {
			state.InSync = nil
		}
		if tt.is == "copied again" {
			state.Copied = replica.Copied{Since: ago(70), Made: ago(1)}
		}
		slot := hashring.SlotOf(st.key)
		text, err := json.Marshal(state)
		if err == nil {
			err = st.Apply(store.Batch{Slots: []store.SlotState{{Slot: slot, State: text}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		var view atomic.Pointer[placement.View]
		view.Store(views[0])
		r, err := replica.New(st, replica.Options{ID: "a", Disk: "disk-a", View: view.Load,
			Now: func() time.Time { return now }})
		if err != nil {
			t.Fatal(err)
		}
		st.reading = func() {
			if tt.is == "" {
				return
			}
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { _ = r.Run(ctx) })
			defer running.Wait()
			defer stop()
			var err error
			switch tt.is {
			case "placed":
				view.Store(views[1])
			case "promised":
				err = r.Promise(ctx, slot, views[1].ReplicaSet(slot))
			case "copied", "copied again":
				err = r.Recall(ctx, map[int]time.Time{slot: state.KnownSince()}, ago(98), now)
			case "caught up":
				err = r.CaughtUp(ctx, slot, set, record.Version{}, false)
			}
			if err != nil {
				t.Error(err)
			}
		}
		q := asof.Query{Key: st.key, From: record.At(ago(60)), To: record.At(ago(60))}
		a, err := r.Past(t.Context(), q)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		got := fmt.Sprintf("%d line", len(a.Lines))
		if late, is := a.Late[slot]; is {
			got += fmt.Sprintf(", late since %.0f", now.Sub(late).Minutes())
		}
		if slices.Contains(a.Others, slot) {
			got += ", moving"
		}
		if !a.Same {
			got += ", unlike"
		}
		if got != tt.want || !a.Since.Equal(st.since) || len(a.Late)+len(a.Others) > 1 {
			t.Errorf("%s: %s, %+v, want %s", name, got, a, tt.want)
		}
		if !st.counts.Dropped.Equal(ago(tt.dropped)) {
			t.Errorf("%s: the store hears that the slot was dropped at %v", name, st.counts.Dropped)
		}
	}
}

// A question about a folder is about all slots.
func TestPastOfAFolder(t *testing.T) {
	views := placed(t)
	r, err := replica.New(newStore(), replica.Options{ID: "a", Disk: "disk-a",
		View: func() *placement.View { return views[1] }})
	if err != nil {
		t.Fatal(err)
	}
	want := 0
	for slot := range hashring.Slots {
		if views[1].ReplicaSet(slot).Has("a/disk-a") {
			want++
		}
	}
	a, err := r.Past(t.Context(), asof.Query{Prefix: "app/", Placement: 1})
	if err != nil || !a.Same || len(a.Others) != want {
		t.Errorf("%d slots are moving, %v, want %d", len(a.Others), err, want)
	}
}

// With a larger -max-clock-skew, a node reports the coverage of more slots, since readers add a
// larger margin to it. A slot of a new cluster is covered early enough to make up for that margin.
func TestCoverageKeepsTheConfiguredClockSkew(t *testing.T) {
	bubble(t, func(t *testing.T) {
		now, v := time.Now(), view(t, "disk-a")
		r, err := replica.New(newStore(), replica.Options{ID: "a", Disk: "disk-a",
			MaxSkew: time.Minute, View: func() *placement.View { return v }})
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = r.Run(t.Context()) }() // ends with the bubble
		if err := r.Found(t.Context(), v); err != nil {
			t.Fatal(err)
		}
		slot := hashring.SlotOf("k")
		since := r.State(slot).Since
		if want := now.Add(-2 * time.Minute); !since.Equal(want) {
			t.Errorf("a new slot is covered since %v, want %v", since, want)
		}
		for after, want := range map[time.Duration]bool{30 * time.Second: true, 90 * time.Second: false} {
			at := record.At(since.Add(after))
			a, err := r.Past(t.Context(), asof.Query{Key: "k", From: at, To: at, Most: 1})
			if err != nil {
				t.Fatal(err)
			}
			if _, late := a.Late[slot]; late != want {
				t.Errorf("%v after the coverage starts, the slot is late: %t, want %t", after, late, want)
			}
		}
	})
}
