package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A scene is a cluster in words. A node is a letter, and "b2" is b with its second disk.
type scene struct {
	generations []string // the nodes of each placement
	lost, left  string   // as of the last one
	// running has the nodes that answer, each with the latest generation whose data it has copied,
	// as in "a:1". A node without one is empty.
	running     string
	unwell      string // answers, but says that its disk has failed
	full        string // nodes that reject writes for lack of space
	writeQuorum int
	// condition, if given, changes what a node reports of a disk of 100 GiB, of which it uses 10.
	condition func(id string, c *wire.Condition)
	// facts, if given, changes what the gateway knows besides the nodes' reports.
	facts func(*Facts, *placement.Snapshot)

	view *placement.View
}

func nodeOf(word string) placement.Node {
	name, _, _ := strings.Cut(word, ":")
	return placement.Node{ID: name[:1], Disk: "disk" + name[1:], Weight: 1}
}

func identities(words string) (all []string) {
	for word := range strings.FieldsSeq(words) {
		all = append(all, placement.Identity(nodeOf(word).ID, nodeOf(word).Disk))
	}
	return all
}

func (sc *scene) Silent(string) bool { return false }

func (*scene) Unheard(string) time.Duration   { return 0 }
func (*scene) RoundTrip(string) time.Duration { return 0 }
func (*scene) AwaitsLarge(string) bool        { return false }
func (*scene) OnStop(func(string, wire.Stop)) {}

// Send answers as a node does that has promised the latest placement.
func (sc *scene) Send(id, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	words := strings.Fields(sc.running)
	word := words[slices.IndexFunc(words, func(w string) bool { return w[:1] == id })]
	report := &wire.SlotReport{Node: identities(word)[0],
		DiskFull: req.List.DiskState && strings.Contains(sc.full, id)}
	if sc.condition != nil {
		report.Condition = &wire.Condition{Room: placement.Room{Used: 10 << 30, Free: 89 << 30}, DiskSize: 100 << 30,
			Horizon: time.Now().Add(time.Hour), Known: identities(sc.running)}
		sc.condition(id, report.Condition)
	}
	_, copied, hasData := strings.Cut(word, ":")
	for slot := range hashring.Slots {
		h := wire.SlotHold{Slot: slot, Promised: sc.view.ReplicaSet(slot).Epoch}
		for _, set := range sc.view.History(slot) {
			if hasData && set.Epoch <= uint64(copied[0]-'0') && set.Has(report.Node) {
				h.Since, h.Whole = set.Epoch, true
			}
		}
		if report.Condition != nil && len(report.Condition.Known) < len(words) {
			h.Promised = h.Since
		}
		report.Holds = append(report.Holds, h)
	}
	to <- wire.Reply{Node: id, Response: wire.Response{Status: wire.OK, Report: report}}
}

// judge returns the status of a gateway that has just started.
func (sc *scene) judge(t *testing.T) Status {
	t.Helper()
	var doc *placement.Document
	var err error
	for _, words := range sc.generations {
		var nodes []placement.Node
		for word := range strings.FieldsSeq(words) {
			nodes = append(nodes, nodeOf(word))
		}
		if doc == nil {
			doc, err = placement.First(nodes, 3, "test")
		} else {
			doc, err = placement.Next(doc, nodes, "test")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	doc.Lost, doc.Left = identities(sc.lost), identities(sc.left)
	f := Facts{Reports: map[string]*Report{},
		Move: &Move{Why: "test", Slots: 100, Settled: 50, Progress: 0.5, Waiting: []string{"a"}, Left: time.Minute}}
	snap := new(placement.Snapshot)
	for word := range strings.FieldsSeq(sc.running) {
		n := nodeOf(word)
		snap.Members = append(snap.Members, placement.Member{Addr: n.ID + ":5000", Disk: n.Disk,
			ID: n.ID, Weight: 1, Silent: n.ID == sc.unwell})
		f.Reports[n.ID] = &Report{Bytes: 1 << 30}
	}
	if sc.facts != nil {
		sc.facts(&f, snap)
	}
	if sc.view, err = placementtest.NewView(doc, snap); err != nil {
		t.Fatal(err)
	}
	co, err := coordinator.New(nil, sc, record.NewClock(time.Now, 1, time.Second), coordinator.Options{WriteQuorum: sc.writeQuorum})
	if err != nil {
		t.Fatal(err)
	}
	f.View, f.Copies = sc.view, co.Copies(sc.view, time.Second)
	return Judge(f)
}

func TestJudgement(t *testing.T) {
	type placements = []string
	const unserved, whole = "of the keys can't be read or written", "All keys have three copies"
	for _, tt := range []struct {
		name    string
		scene   scene
		level   Level
		down    string   // the rows that say so
		says    []string // parts of the text
		awaited string
	}{
		{"two of five are down",
			scene{generations: placements{"a b c d e"}, running: "a:0 b:0 c:0"},
			Down, "d e", []string{unserved, "kvnode remove d e"}, ""},
		{"two of five were evicted",
			scene{generations: placements{"a b c d e", "a b c"}, running: "a:0 b:0 c:0"},
			Down, "d e", []string{unserved, "kvnode remove d e", "needs the data of d, e"}, "d e"},
		{"one of them is back, and not in the placement yet",
			scene{generations: placements{"a b c d e", "a b c"}, running: "a:0 b:0 c:0 d:0"},
			Short, "e", []string{"only two copies", "kvnode remove e"}, ""},
		{"both were given up",
			scene{generations: placements{"a b c d e", "a b c"}, lost: "d e", running: "a:0 b:0 c:0"},
			Short, "", []string{"only one whole copy"}, ""},
		{"two of five were evicted one after the other",
			scene{generations: placements{"a b c d e", "a b c d", "a b c"}, running: "a:2 b:2 c:2"},
			Well, "d e", []string{whole, "d is down, and was taken out of the placement;\n  e is down", "`kvnode remove -yes ID`"}, ""},
		{"one of four was evicted",
			scene{generations: placements{"a b c d", "a b c"}, running: "a:1 b:1 c:1"},
			Well, "d", []string{whole, "d is down, and was taken out of the placement"}, ""},
		{"one has left",
			scene{generations: placements{"a b c d", "a b c"}, left: "d", running: "a:1 b:1 c:1"},
			Well, "", []string{whole}, ""},
		{"one has left with its second disk",
			scene{generations: placements{"a b c d", "a b c d2", "a b c"}, left: "d2",
				running: "a:2 b:2 c:2"},
			Well, "", []string{whole}, ""},
		{"one is leaving, and another is down",
			scene{generations: placements{"a b c d", "a b c"}, left: "d", running: "a:0 b:0 d:0"},
			Short, "c", []string{"only two copies"}, ""},
		{"one stopped while leaving, and another is down",
			scene{generations: placements{"a b c d", "a b c"}, left: "d", running: "a:0 b:0"},
			Down, "c", []string{unserved, "d stopped before it had handed over"}, "c d"},
		{"one fills an empty disk, and another stops",
			scene{generations: placements{"a b c", "a b c2"}, running: "a:1 c2"},
			Short, "b", []string{"All keys have only one whole copy. No other node may fail."}, ""},
		{"the same before anybody was in sync",
			scene{generations: placements{"a b c", "a b c2"}, running: "a:0 c2"},
			Down, "b", []string{"No key can", "b has been down", "kvnode remove b c"}, "b c"},
		{"two of five have lost their disks",
			scene{generations: placements{"a b c d e", "a b c d2 e2"}, running: "a:0 b:0 c:0 d2 e2"},
			Down, "", []string{unserved, "d runs without the data", "kvnode remove d e"}, "d e"},
		{"two of three have lost their disks",
			scene{generations: placements{"a b c"}, running: "a:0 b2 c2"},
			Down, "b c", []string{"No key can", "b runs without the data", "kvnode remove b c"}, ""},
		{"all replicas were given up",
			scene{generations: placements{"a b c", "d e f"}, lost: "a b c", running: "d e f"},
			Short, "", []string{"All keys have no whole copy"}, ""},
		{"a disk has failed, and another node is down",
			scene{generations: placements{"a b c"}, running: "a:0 b:0", unwell: "b"},
			Down, "c", []string{"No key can", "b answers, and fails a check"}, ""},
		{"one disk is full",
			scene{generations: placements{"a b c"}, running: "a:0 b:0 c:0", full: "b"},
			Short, "", []string{"No node may fail", "b rejects writes"}, ""},
		{"two of three disks are full",
			scene{generations: placements{"a b c"}, running: "a:0 b:0 c:0", full: "b c"},
			Down, "", []string{"No keys can be written", "c rejects writes"}, ""},
		{"one disk is full, and another node is down",
			scene{generations: placements{"a b c d e"}, running: "a:0 b:0 c:0 d:0", full: "b"},
			Down, "e", []string{"% of the keys can't be written"}, ""},
		{"there are fewer nodes than the write quorum",
			scene{generations: placements{"a b"}, running: "a:0 b:0", writeQuorum: 3},
			Down, "", []string{"No key can"}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := tt.scene.judge(t)
			var down []string
			for _, n := range s.Nodes {
				if n.State == "down" {
					down = append(down, n.ID)
				}
			}
			if s.State != tt.level || strings.Join(down, " ") != tt.down ||
				strings.Join(s.Awaited, " ") != tt.awaited {
				t.Errorf("%s, down: %v, awaited: %v; want %s, [%s] and [%s]", s.State, down,
					s.Awaited, tt.level, tt.down, tt.awaited)
			}
			if isDown := s.State == Down; (s.Unavailable > 0) != isDown || (isDown && s.MoveLeft > 0) {
				t.Errorf("%s with %d slots unavailable, and a move that ends in %v s", s.State,
					s.Unavailable, s.MoveLeft)
			}
			offers := strings.Contains(s.Text(), "kvnode remove")
			if warns := strings.Contains(s.Text(), "can lose"); warns != (offers && s.State == Down &&
				tt.scene.full == "") {
				t.Errorf("warns of lost writes: %v, in the state %s:\n%s", warns, s.State, s.Text())
			}
			for _, part := range tt.says {
				if !strings.Contains(s.Text(), part) {
					t.Errorf("the text lacks %q:\n%s", part, s.Text())
				}
			}
		})
	}
}
