package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestPropose(t *testing.T) {
	abc := doc(t, "a b c")
	abcd := doc(t, "a b c", "a b c d")
	other := doc(t, "a b c", "a b c e")
	long := doc(t, "a b c", "a b c", "a b c", "a b c", "a b c")
	odd := strings.Repeat("x", 300)
	for _, tt := range []struct {
		name        string
		stored, own *placement.Document
		passing     string
		quiet       float64 // seconds since the passing nodes last changed; 0 means 60
		outage      float64 // seconds since Consul was out of reach; 0 means never
		known       map[string]*placement.Document
		progress    map[string]placement.Progress
		replicas    int // 0 means 3
		want, why   string
	}{
		// The first document.
		{name: "nobody", want: "nothing", why: "no node passes its check yet"},
		{name: "first nodes", passing: "a b c",
			known: answers("a b c", nil), want: "0: a b c", why: "first nodes: a, b, c"},
		{name: "fewer than replicas", passing: "a*2@z",
			known: answers("a", nil), want: "0: a*2@z", why: "first nodes: a"},
		{name: "just come", passing: "a b c+1", quiet: 1,
			known: answers("a b c", nil), want: "nothing", why: "waiting for more nodes to start"},
		{name: "quiet again", passing: "a b c+2", quiet: 2,
			known: answers("a b c", nil), want: "0: a b c", why: "first nodes"},
		{name: "one went meanwhile", passing: "a b", quiet: 1.9,
			known: answers("a b", nil), want: "nothing", why: "waiting for more nodes to start"},
		{name: "a silent one", passing: "a b c",
			known: answers("a c", nil), want: "nothing", why: "whether there was a placement: b"},
		{name: "a silent one of other replicas", passing: "a b:2",
			known: answers("a", nil), want: "nothing", why: "whether there was a placement: b"},
		{name: "one of other replicas", passing: "a b:2 c:0",
			known: answers("a b c", nil), want: "0: a b c", why: "first nodes: a, b, c"},
		{name: "Consul was out of reach", passing: "a", outage: 59,
			known: answers("a", nil), want: "nothing", why: "out of reach"},
		{name: "Consul was out of reach long ago", passing: "a", outage: 61,
			known: answers("a", nil), want: "0: a", why: "first nodes"},

		// Joins and changes.
		{name: "all well", stored: abc, passing: "a b c", want: "nothing"},
		{name: "one joins", stored: abc, passing: "a b c d+2",
			known: answers("a b c", abc, "d", nil), want: "1: a b c d", why: "d joined"},
		{name: "one joins early", stored: abc, passing: "a b c d+1.9",
			known: answers("a b c", abc, "d", nil), want: "nothing"},
		{name: "two join", stored: abc, passing: "a b c d+3 e+2",
			known: answers("a b c", abc, "d e", nil), want: "1: a b c d e", why: "d, e joined"},
		{name: "one waits for the other", stored: abc, passing: "a b c d+3 e+1",
			known: answers("a b c", abc, "d e", nil), want: "nothing"},
		{name: "but not for ever", stored: abc, passing: "a b c d+10 e+1",
			known: answers("a b c", abc, "d e", nil), want: "1: a b c d", why: "d joined"},
		{name: "two that have waited", stored: abc, passing: "a b c d+11 e+12 f+3",
			known: answers("a b c", abc, "d e f", nil), want: "1: a b c e", why: "e joined"},
		{name: "one of other replicas stays out", stored: abc, passing: "a b c d:2",
			known: answers("a b c", abc), want: "nothing",
			why: "node d is left out: -replicas is 2 there and 3"},
		{name: "one with an odd id stays out", stored: abc, passing: "a b c " + odd,
			known: answers("a b c", abc, odd, nil), want: "nothing", why: "longer than 255"},
		{name: "and keeps out nobody else", stored: abc, passing: "a b c d " + odd,
			known: answers("a b c", abc, "d "+odd, nil), want: "1: a b c d", why: "d joined"},
		{name: "a wiped disk", stored: abc, passing: "a b/2+2 c",
			known: answers("a c", abc, "b", nil), want: "1: a b/2 c",
			why: "b came back with another disk"},
		{name: "a disk wiped just now", stored: abc, passing: "a b/2+1 c",
			known: answers("a c", abc, "b", nil), want: "nothing"},
		{name: "a dead node that Consul calls passing", stored: abc, passing: "a b c d",
			known: answers("a b c", abc), want: "nothing",
			why: "node d is left out: it doesn't say what it remembers"},
		{name: "a disk of long ago, from an old snapshot of Consul", stored: abc, passing: "a b/0 c",
			known: answers("a c", abc), want: "nothing", why: "node b is left out"},
		{name: "weight and zone", stored: abc, passing: "a*3 b@z c",
			known: answers("a b c", abc), want: "1: a*3 b@z c", why: "a, b changed weight or zone"},
		{name: "all at once", stored: abc, passing: "a b*2 c/2 d",
			known: answers("a b", abc, "c d", nil), want: "1: a b*2 c/2 d",
			why: "d joined; c came back with another disk; b changed weight or zone"},
		{name: "one down changes nothing", stored: abc, passing: "a b", want: "nothing"},
		{name: "one is down and one joins", stored: abc, passing: "a b d",
			known: answers("a b", abc, "d", nil), want: "1: a b c d", why: "d joined"},
		{name: "most are down", stored: abc, passing: "a d",
			known: answers("a", abc, "d", nil), want: "nothing",
			why: "d joined, but more than half of the placement's nodes are missing: b, c"},
		{name: "most are silent", stored: abc, passing: "a b c d",
			known: answers("c", abc, "d", nil), want: "nothing", why: "are missing: a, b"},
		{name: "most are wiped", stored: abc, passing: "a/2 b/2 c",
			known: answers("a b", nil, "c", abc), want: "nothing", why: "are missing: a, b"},
		{name: "half is down", stored: abcd, passing: "a b e",
			known: answers("a b", abcd, "e", nil), want: "2: a b c d e", why: "e joined"},
		{name: "Consul was out of reach", stored: abc, passing: "a b c d", outage: 1,
			known: answers("a b c", abc), want: "nothing", why: "out of reach"},
		{name: "a node that is behind", stored: abcd, passing: "a b c d e",
			known: answers("a", abc, "b c d", abcd, "e", nil), want: "2: a b c d e",
			why: "e joined"},
		{name: "another number of replicas", stored: abc, passing: "a b c d",
			known: answers("a b c", abc), replicas: 2,
			want: "nothing", why: "-replicas is 2 here and 3 in the placement"},

		// The key is gone, or holds something older.
		{name: "gone, all remember", own: abc, passing: "a b c",
			known: answers("a b c", abc), want: "1: a b c", why: "restored generation 0"},
		{name: "gone, a majority remembers", passing: "a b",
			known: answers("a b", abc), want: "1: a b c", why: "restored generation 0"},
		{name: "gone, one remembers more", passing: "a b c",
			known: answers("a b", abc, "c", abcd), want: "2: a b c d",
			why: "restored generation 1"},
		{name: "gone, a majority passes", passing: "a b c",
			known: answers("a", long, "b c", abc), want: "5: a b c", why: "restored generation 4"},
		{name: "gone, too few answer", own: abc, passing: "a b c",
			known: answers("a", abc), want: "nothing",
			why: "Consul lost generation 0, which nodes remember; " +
				"it is restored once a majority of its nodes answers: waiting for some of b, c"},
		{name: "gone, half answers", own: abcd, passing: "a b",
			known: answers("a b", abcd), want: "nothing", why: "waiting for some of c, d"},
		{name: "gone, a wiped node doesn't count", passing: "a b/2",
			known: answers("a", abc, "b", nil), want: "nothing", why: "waiting for some of b, c"},
		{name: "gone, only newcomers pass", passing: "x y", own: abc,
			known: answers("x y", nil), want: "nothing", why: "waiting for some of a, b, c"},
		{name: "gone, newcomers don't come in with it", passing: "a b c d",
			known: answers("a b c", abc, "d", nil), want: "1: a b c", why: "restored"},
		{name: "gone, other replicas", own: abc, passing: "a b c",
			known: answers("a b c", abc), replicas: 2,
			want: "nothing", why: "-replicas is 2 here and 3"},
		{name: "gone just after an outage", own: abc, passing: "a b c", outage: 3,
			known: answers("a b c", abc), want: "nothing", why: "out of reach"},
		{name: "gone, but a node came just now", own: abc, passing: "a b c", outage: 6, quiet: 4,
			known: answers("a b c", abc), want: "nothing", why: "out of reach"},
		{name: "gone, soon after an outage", own: abc, passing: "a b c", outage: 5,
			known: answers("a b c", abc), want: "1: a b c", why: "restored generation 0"},
		{name: "gone, after an outage, one passes no more", own: abc, passing: "a b", outage: 5,
			known: answers("a b", abc), want: "1: a b c", why: "restored generation 0"},
		{name: "gone, after an outage, one is silent", own: abc, passing: "a b c", outage: 5,
			known: answers("a b", abc), want: "nothing", why: "out of reach"},
		{name: "gone, after an outage, a newcomer is silent", own: abc, passing: "a b c d",
			outage: 5, known: answers("a b c", abc), want: "nothing", why: "out of reach"},
		{name: "gone, after an outage, too few answer", own: abc, passing: "a", outage: 5,
			known: answers("a", abc), want: "nothing", why: "waiting for some of b, c"},
		{name: "nothing is known soon after an outage", passing: "a b c", outage: 5,
			known: answers("a b c", nil), want: "nothing", why: "out of reach"},
		{name: "restored soon after an outage", stored: abc, passing: "a b c d", outage: 5,
			known: answers("a b c d", abcd), want: "2: a b c d", why: "restored generation 1"},
		{name: "newcomers wait soon after an outage", stored: abc, passing: "a b c d", outage: 5,
			known: answers("a b c d", abc), want: "nothing", why: "out of reach"},
		{name: "two of one generation after an outage", stored: abcd, passing: "a b c d", outage: 5,
			known: answers("a b d", abcd, "c", other), want: "nothing", why: "out of reach"},
		{name: "promised beyond, soon after an outage", stored: abc, passing: "a b c", outage: 5,
			known: answers("a b c", abc), progress: reached(0, "a b^1 c"),
			want: "nothing", why: "out of reach"},

		// Slots have promised what nobody remembers.
		{name: "gone, promised beyond", passing: "a b c",
			known: answers("a b c", abc), progress: reached(0, "a b^2 c"),
			want: "3: a b c", why: "restored generation 0 above 2"},
		{name: "gone, promised beyond by a newcomer", passing: "a b c d",
			known: answers("a b c", abc, "d", nil), progress: reached(0, "a b c d^2"),
			want: "3: a b c", why: "above 2"},
		{name: "gone, promised as remembered", passing: "a b c d",
			known: answers("a b c d", abcd), progress: reached(0, "a^1 b c d"),
			want: "2: a b c d", why: "restored generation 1"},
		{name: "promised beyond", stored: abc, passing: "a b c",
			known: answers("a b c", abc), progress: reached(0, "a^1 b c^4"),
			want: "5: a b c", why: "restored generation 0 above 4"},
		{name: "promised beyond, newcomers wait", stored: abc, passing: "a b c d",
			known: answers("a b c d", abc), progress: reached(0, "a b c^1 d"),
			want: "2: a b c", why: "above 1"},
		{name: "promised beyond, too few answer", stored: abc, passing: "a b c",
			known: answers("c", abc), progress: reached(0, "a b c^1"),
			want: "nothing", why: "Consul lost generation 1, which slots have promised; " +
				"it is restored once a majority of its nodes answers: waiting for some of a, b"},
		{name: "promised as written", stored: abcd, passing: "a b c d",
			known: answers("a b c d", abcd), progress: reached(0, "a^1 b c d"), want: "nothing"},
		{name: "restored from a snapshot", stored: abc, passing: "a b c d",
			known: answers("a b c d", abcd), want: "2: a b c d", why: "restored generation 1"},
		{name: "restored, known by this node alone", stored: abc, own: abcd, passing: "a b c d",
			known: answers("a b c", abc), want: "2: a b c d", why: "restored generation 1"},
		{name: "restored, too few answer", stored: abc, own: abcd, passing: "a b d",
			known: answers("a b", abc), want: "nothing", why: "waiting for some of c, d"},
		{name: "two of one generation", stored: abcd, passing: "a b c d e",
			known: answers("a b d", abcd, "c", other), want: "2: a b c d",
			why: "restored generation 1"},
		{name: "begun again by a new node while the others were away", stored: doc(t, "d"),
			passing: "a b d", known: answers("a b", abc, "d", doc(t, "d")), own: doc(t, "d"),
			want: "1: a b c", why: "restored generation 0"},
		{name: "a stranger with a higher one", stored: abc, passing: "a b c x",
			known: answers("a b c", abc, "x", doc(t, "x y z", "x y z", "x y z")), want: "nothing",
			why: "Consul lost generation 2, which nodes remember; " +
				"it is restored once a majority of its nodes answers: waiting for some of y, z"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := &state{
				now: noon, replicas: cmp.Or(tt.replicas, 3), stored: tt.stored, own: tt.own,
				present: candidates(t, tt.passing), changed: before(cmp.Or(tt.quiet, 60)),
				remembered: tt.known, progress: tt.progress,
			}
			if tt.outage != 0 {
				s.outage = before(tt.outage)
			}
			d, why, _ := propose(s)
			if line(d) != tt.want || !says(why, tt.why) {
				t.Errorf("propose = %s, %q\nwant %s, %q", line(d), why, tt.want, tt.why)
			}
			if d != nil && !strings.Contains(d.Why, tt.why) {
				t.Errorf("the document says %q, want %q", d.Why, tt.why)
			}
		})
	}
}

// TestARestoredPlacementKeepsItsReplicaSets: nothing moves because Consul forgot.
func TestARestoredPlacementKeepsItsReplicaSets(t *testing.T) {
	lost := doc(t, "a b c d", "a b c d e")
	s := seen(t, lost, "a b c d e")
	s.stored = nil
	d, _, _ := propose(s)
	if d == nil {
		t.Fatal("nothing proposed")
	}
	before := lost.ReplicaSets()
	after := d.ReplicaSets()
	for slot, set := range after {
		if !set.Equal(before[slot]) {
			t.Fatalf("replica set of slot %d = %v, want %v as before", slot, set, before[slot])
		}
	}
}

func TestManyJoinAtOnce(t *testing.T) {
	var words []string
	for i := range 600 {
		words = append(words, fmt.Sprintf("node-%s-%03d", strings.Repeat("x", 200), i))
	}
	s := seen(t, doc(t, "a"), "a "+strings.Join(words, " "))
	for i := range s.present {
		s.present[i].since = noon.Add(-5 * time.Second)
	}
	d, why, _ := propose(s)
	if d == nil || len(d.Nodes) != 601 || !strings.Contains(why, "and 595 more joined") {
		t.Errorf("propose = %s, %q, want 601 nodes", line(d), why)
	}
}

func TestTracker(t *testing.T) {
	var k tracker
	at := func(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }
	for _, tt := range []struct {
		second  int
		passing string
		since   []int
		changed int
	}{
		{0, "a b", []int{0, 0}, 0},
		{1, "a b", []int{0, 0}, 0},
		{2, "a b c", []int{0, 0, 2}, 2},
		{3, "a c", []int{0, 2}, 3},
		{4, "a b c", []int{0, 4, 2}, 4},     // back again
		{5, "a b/2 c", []int{0, 5, 2}, 5},   // another disk is another node
		{6, "a*7 b/2 c", []int{0, 5, 2}, 5}, // another weight is not
		{7, "", nil, 7},
	} {
		snap := &placement.Snapshot{}
		for _, c := range candidates(t, tt.passing) {
			snap.Members = append(snap.Members, c.Member)
		}
		k.update(snap, at(tt.second))
		var since []int
		for _, c := range k.present {
			since = append(since, int(c.since.Sub(noon).Seconds()))
		}
		if !slices.Equal(since, tt.since) || !k.changed.Equal(at(tt.changed)) {
			t.Errorf("second %d: %q since %v, changed %v, want %v, %d",
				tt.second, tt.passing, since, k.changed.Sub(noon), tt.since, tt.changed)
		}
	}
}
