package diagnosis

import (
	"errors"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
)

// factsOf returns what is known of a cluster that is well. Its nodes have 4 GiB each.
func factsOf(t *testing.T, replicas int) Facts {
	t.Helper()
	var nodes []placement.Node
	snap := &placement.Snapshot{Changed: time.Date(2026, 12, 24, 14, 5, 0, 0, time.UTC)}
	f := Facts{Reports: map[string]*Report{},
		Copies: coordinator.Copies{Spare: (replicas - 1) / 2, Answered: map[string]bool{}}}
	for _, id := range strings.Fields("a b c d e")[:max(4, replicas)] {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1, Zone: "z" + id})
		snap.Members = append(snap.Members, placement.Member{ID: id, Weight: 1,
			Addr: id + ":5000", Replicas: replicas})
		free := int64(90 << 30)
		f.Reports[id] = &Report{Version: "v1.2.3", Keys: 10_000, Bytes: 4 << 30, Free: &free,
			Size: 100 << 30, MoveRate: 20 << 20}
		f.Copies.Answered[id] = true
	}
	doc, err := placement.First(nodes, replicas, "test")
	if err != nil {
		t.Fatal(err)
	}
	if f.View, err = placementtest.NewView(doc, snap); err != nil {
		t.Fatal(err)
	}
	for slot := range f.Copies.Slots {
		f.Copies.Slots[slot] = replicas
	}
	return f
}

func TestTheFirstSentence(t *testing.T) {
	const all = hashring.Slots
	for _, tt := range []struct {
		replicas int
		copies   int // of the first slots
		slots    int // so many
		spare    int
		silent   int
		level    Level
		want     string
	}{
		{3, 3, 0, 1, 0, Well, "All keys have three copies. One node may fail."},
		{1, 1, 0, 0, 0, Well, "All keys have one copy. No node may fail."},
		{3, 2, all, 0, 0, Short, "All keys have only two copies. No other node may fail."},
		{3, 2, all*28/100 + all/128, 0, 0, Short, "28 % of the keys have only two copies. No other node may fail."},
		{3, 2, 1, 0, 0, Short, "1 % of the keys have only two copies. No other node may fail."},
		{5, 4, all - 1, 1, 0, Short, "99 % of the keys have only four copies. One node may still fail."},
		{5, 5, 0, 2, 0, Well, "All keys have five copies. Two nodes may fail."},
		{3, 1, all, 0, all, Down, "No key can be read or written now: too few nodes answer."},
		{3, 1, all / 4, 0, all/10 + 1, Down, "10 % of the keys can't be read or written now: too few of the " +
			"nodes that have them answer."},
	} {
		f := factsOf(t, tt.replicas)
		f.Copies.Spare, f.Copies.Silent = tt.spare, tt.silent
		for slot := range tt.slots {
			f.Copies.Slots[slot] = tt.copies
		}
		if s := Judge(f); s.Summary != tt.want || s.State != tt.level {
			t.Errorf("%s: %s\nwant %s: %s", s.State, s.Summary, tt.level, tt.want)
		}
	}
}

func TestADamagedRecordIsNoCopy(t *testing.T) {
	for _, tt := range []struct {
		replicas int
		damaged  string
		copies   int
		want     string
	}{
		{3, "a", 2, "Some keys have a damaged copy. No node may fail."},
		{3, "a b c d", 0, "Some keys have a damaged copy. No node may fail."},
		{5, "a", 4, "Some keys have a damaged copy. One node may still fail."},
	} {
		f := factsOf(t, tt.replicas)
		for id := range strings.FieldsSeq(tt.damaged) {
			f.Reports[id].Unrepaired = 1
		}
		if s := Judge(f); s.State != Short || s.Copies != tt.copies || s.Summary != tt.want {
			t.Errorf("%+v: %s with %d copies: %s", tt, s.State, s.Copies, s.Summary)
		}
	}
}

// The page and scripts iterate over the lists, also when they are empty.
func TestEmptyListsAreNotNull(t *testing.T) {
	for _, s := range []Status{Judge(factsOf(t, 3)), *Unknown("no nodes")} {
		if s.Nodes == nil || s.Todo == nil || s.Limits == nil || s.Awaited == nil {
			t.Errorf("a list of %+v would be null in JSON", s)
		}
	}
}

func TestText(t *testing.T) {
	f := factsOf(t, 3)
	f.Reports["b"].Damaged, *f.Reports["b"].Free = 2, 9<<30
	f.Reports["a"].Damaged, f.Reports["a"].Unrepaired = 3, 1
	f.Reports["c"], f.Reports["d"].Copying = nil, true
	f.Move = &Move{Why: "d joined", Slots: 3000, Settled: 2250, Progress: 0.75, Waiting: []string{"d"},
		Left: 51 * time.Second}
	f.Trouble = errors.New("No cluster leader")
	s := Judge(f)
	const want = `Some keys have a damaged copy. No node may fail.

NODE  STATE  ZONE  WEIGHT  KEYS   SIZE     DISK FREE  VERSION  ADDRESS
a     up     za    1       10000  4.0 GiB  90.0 GiB   v1.2.3   a:5000
b     up     zb    1       10000  4.0 GiB  9.0 GiB    v1.2.3   b:5000
c     up     zc    1       -      -        -          -        c:5000
d     up     zd    1       10000  4.0 GiB  90.0 GiB   v1.2.3   d:5000

Rebalancing because d joined: 75 % done, about 51 seconds left.

To do:
  b has only 9.0 GiB of its disk free:
    enlarge the disk, add a node, or delete keys.
  a has yet to repair one damaged record:
    give the other nodes a minute, and keep their disks.
    Then see "Damaged records" in the manual.
  a has found 3 damaged records;
  b has found 2 damaged records:
    replace its disk soon. The other nodes repair the data.
  d is backfilling history:
    wipe or remove no other node until it is done, or history may be lost.
  Consul gives no usable answer (No cluster leader):
    repair it. Meanwhile, requests go on with the last known nodes.
`
	if got := s.Text(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestTimeLeft(t *testing.T) {
	for left, want := range map[time.Duration]string{
		0:                "% done.",
		time.Millisecond: ", about 1 second left.",
		51 * time.Second: ", about 51 seconds left.",
		85 * time.Second: ", about a minute left.",
		68 * time.Minute: ", about an hour left.",
	} {
		f := factsOf(t, 3)
		f.Move = &Move{Why: "d joined", Slots: 100, Settled: 75, Waiting: []string{"d"}, Left: left}
		if s := Judge(f); !strings.Contains(s.Text(), want) {
			t.Errorf("%v left: %s\nwant %s", left, s.Text(), want)
		}
	}
}

func TestDownSinceNamesItsZone(t *testing.T) {
	f := factsOf(t, 3)
	cet := time.FixedZone("CET", 3600)
	snap := &placement.Snapshot{Changed: time.Date(2026, 12, 24, 15, 5, 12, 0, cet)}
	for _, m := range f.View.Members() {
		if m.ID != "d" {
			snap.Members = append(snap.Members, m)
		}
	}
	f.View, f.Copies.Answered["d"] = f.View.Next(f.View.Document(), snap), false
	const want = "d has been down since 2026-12-24 14:05:12 UTC"
	if s := Judge(f); len(s.Todo) != 1 || s.Todo[0].Trouble != want {
		t.Errorf("to do: %v, want %s", s.Todo, want)
	}
}
