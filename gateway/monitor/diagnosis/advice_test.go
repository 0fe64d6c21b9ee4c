package diagnosis

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// of returns a scene.condition that changes the reports of some nodes.
func of(ids string, change func(*wire.Condition)) func(string, *wire.Condition) {
	return func(id string, c *wire.Condition) {
		if strings.Contains(ids, id) {
			change(c)
		}
	}
}

// Each fact that a node reports decides the state, the number of nodes that may fail, and the advice.
func TestTheStatusGoesByWhatNodesMeasure(t *testing.T) {
	three := scene{generations: []string{"a b c"}, running: "a:0 b:0 c:0"}
	joined := scene{generations: []string{"a b c", "a b c d"}, running: "a:0 b:1 c:1 d:1"}
	four := scene{generations: []string{"a b c d"}, running: "a:0 b:0 c:0 d:0"}
	behind := func(c *wire.Condition) {
		for slot := range hashring.Slots {
			c.Behind = append(c.Behind, slot)
		}
		c.Unreachable = []string{"a", "b"}
	}
	slow := func(d time.Duration) func(*wire.Condition) { return func(c *wire.Condition) { c.SyncTime = d } }
	late := func(c *wire.Condition) { c.Horizon = time.Now().Add(-time.Minute) }
	at80 := func(c *wire.Condition) { c.Room = placement.Room{Used: 80 << 30, Free: 18 << 30} }
	for _, tt := range []struct {
		name string
		scene
		condition       func(string, *wire.Condition)
		level           Level
		copies, mayFail int
		says            string
	}{
		{"all is well", three, of("", nil), Well, 3, 1, "One node may fail"},
		{"a node can't get the writes that it lacks", three, of("c", behind), Short, 2, 0, "c can't reach a, b"},
		{"no node can vouch for itself", three, of("abc", behind), Short, 2, 0, "only two copies"},
		{"the last node can't compare its keys", scene{generations: three.generations, running: "c:0"},
			of("c", behind), Down, 0, 0, "may lack writes"},
		{"a disk is a little slow", three, of("a", slow(time.Second)), Well, 3, 1, "a has a slow disk"},
		{"a disk is too slow", three, of("a", slow(2500*time.Millisecond)), Short, 3, 0, "an fsync takes 2.5s"},
		{"two disks are", three, of("ab", slow(2500*time.Millisecond)), Down, 3, 0, "too many disks are slow"},
		{"a clock is behind while a node is down", scene{generations: three.generations, running: "a:0 b:0"},
			of("b", late), Down, 2, 0, "No keys can be written now: the clocks differ"},
		{"a full disk has to stand in for a node that is down", scene{generations: three.generations, running: "a:0 c:0", full: "c"},
			of("c", behind), Down, 1, 0, "Reads can fail, too"},
		{"a node hasn't heard of the new one", joined, of("a", func(c *wire.Condition) { c.Known = identities("a b c") }),
			Short, 2, 0, "a refuses requests, since it doesn't know the current placement"},
		{"a node reaches no earlier replica", joined,
			of("a", func(c *wire.Condition) { c.Unreachable = []string{"b", "c", "d"} }), Short, 2, 0, "a can't reach b, c, d"},
		{"no node could be replaced", four, of("abcd", at80), Well, 3, 1, "its copies won't fit on the other nodes: "},
		{"and one is down", scene{generations: four.generations, running: "a:0 b:0 c:0"}, of("abc", at80), Short, 2, 0,
			"d stays in the placement, since its copies don't fit on the other nodes: a lacks "},
		{"a new node's disk is too small", scene{generations: three.generations, running: "a:0 b:0 c:0 d"},
			of("d", func(c *wire.Condition) { c.Room, c.DiskSize = placement.Room{Free: 4 << 30}, 5<<30 }), Well, 3, 1,
			"GiB:\n    give it a larger disk"},
		{"there are fewer nodes than copies", scene{generations: []string{"a"}, running: "a:0"}, nil, Short, 1, 0,
			"the cluster has one node, and needs 3 for three copies:\n    add a node"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.scene.condition = tt.condition
			s := tt.judge(t)
			if s.State != tt.level || s.Copies != tt.copies || s.MayFail != tt.mayFail || !strings.Contains(s.Text(), tt.says) {
				t.Errorf("%s with %d copies, and %d may fail; want %s, %d, %d and %q:\n%s", s.State, s.Copies, s.MayFail,
					tt.level, tt.copies, tt.mayFail, tt.says, s.Text())
			}
			if warns := strings.Contains(s.Text(), "fit on the other nodes"); warns != (s.RoomLacking > 0) {
				t.Errorf("RoomLacking = %d with\n%s", s.RoomLacking, s.Text())
			}
		})
	}
}

func TestANodeThatHasFailedIsNotCalledUnreachable(t *testing.T) {
	sc := scene{generations: []string{"a b c"}, running: "a:0 b:0 c:0", unwell: "c",
		condition: of("ab", func(c *wire.Condition) { c.Behind, c.Unreachable = []int{1}, []string{"c"} })}
	if s := sc.judge(t); strings.Contains(s.Text(), "can't reach") || !strings.HasPrefix(s.Todo[0].Trouble, "c ") {
		t.Errorf("the status should begin with c, and blame no firewall:\n%s", s.Text())
	}
}

// Node d is registered and runs, but has no part in the placement, or can't serve.
func TestEveryRunningNodeHasARow(t *testing.T) {
	outside := scene{generations: []string{"a b c"}, running: "a:0 b:0 c:0 d"}
	placed := scene{generations: []string{"a b c d"}, running: "a:0 b:0 c:0 d:0"}
	for _, tt := range []struct {
		scene
		change      func(f *Facts, d *placement.Member)
		state, says string
	}{
		{outside, func(*Facts, *placement.Member) {}, "joining", "waits for its turn"},
		{outside, func(_ *Facts, d *placement.Member) { d.Replicas, d.Failing, d.Silent = 1, true, true },
			"refused", "start it with -replicas 3"},
		{outside, func(f *Facts, d *placement.Member) {
			d.Silent, f.Reports["d"] = true, nil
			f.LeftOut = placement.LeftOut{Node: "d", Reason: "a can't reach it at d:5000: check its firewall"}
		}, "refused", "d is left out: a can't reach it at d:5000:\n    check its firewall."},
		{scene{generations: []string{"a b c d", "a b c"}, left: "d", running: "a:0 b:0 c:0 d:0"},
			func(*Facts, *placement.Member) {}, "leaving", "hands off its data"},
		{placed, func(f *Facts, _ *placement.Member) { f.Reports["d"].Leaving = new(Leaving) }, "leaving", "waits"},
		{placed, func(f *Facts, d *placement.Member) {
			d.Silent, f.Reports["d"].Failure = true, "the file system is \x1b read-only: repair it"
		}, "failed", "d can't serve: the file system is   read-only:\n    repair it."},
		{scene{generations: []string{"a b c d", "a b c"}, running: "a:1 b:1 c:1 d:0"}, func(f *Facts, d *placement.Member) {
			d.Silent, d.Failing, f.Reports["d"].Failure = true, true, "its directory is gone: restart it"
		}, "failed", "d can't serve: its directory is gone:\n    restart it."},
		{outside, func(f *Facts, d *placement.Member) { d.Silent, f.Reports["d"] = true, nil },
			"joining", "d wants to join, and this gateway can't reach it:\n    check its firewall"},
	} {
		tt.facts = func(f *Facts, snap *placement.Snapshot) { tt.change(f, snap.Member("d")) }
		s := tt.judge(t)
		rows := slices.DeleteFunc(slices.Clone(s.Nodes), func(n Node) bool { return n.ID != "d" })
		if len(rows) != 1 || rows[0].State != tt.state || rows[0].Address != "d:5000" || !strings.Contains(s.Text(), tt.says) {
			t.Errorf("want one row of d with its address and the state %s, and %q:\n%s", tt.state, tt.says, s.Text())
		}
	}
}

func TestANodeThatRunsTwiceIsNamedWithBothAddresses(t *testing.T) {
	for stopped, level := range map[bool]Level{true: Well, false: Short} {
		sc := scene{generations: []string{"a b c"}, running: "a:0 b:0 c:0", facts: func(_ *Facts, snap *placement.Snapshot) {
			snap.Doubles = []placement.Double{{ID: "a", Addr: "a:5000", Other: "copy:5000", Stopped: stopped}}
		}}
		if s := sc.judge(t); s.State != level || !strings.Contains(s.Text(), "a runs twice, at a:5000 and at copy:5000") {
			t.Errorf("the copy has stopped: %v; the state is %s, want %s:\n%s", stopped, s.State, level, s.Text())
		}
	}
}

func TestAMoveThatAFullDiskBlocksSaysSo(t *testing.T) {
	sc := scene{generations: []string{"a b c", "a b c d"}, running: "a:0 b:1 c:1 d:1", full: "a",
		facts: func(f *Facts, _ *placement.Snapshot) {
			f.Move = &Move{Why: "d joined", Slots: 3000, Settled: 2000, Waiting: []string{"a"}}
		}}
	if s := sc.judge(t); !slices.Equal(s.AwaitedRoom, []string{"a"}) || !strings.Contains(s.Text(), "blocked by the full disk of a") {
		t.Errorf("the move awaits room on %v, want a:\n%s", s.AwaitedRoom, s.Text())
	}
}

func TestFullDisksAreListed(t *testing.T) {
	for _, full := range []string{"", "a"} {
		sc := scene{generations: []string{"a b c"}, running: "a:0 b:0 c:0", full: full}
		if s := sc.judge(t); s.FullDisks == nil || strings.Join(s.FullDisks, " ") != full {
			t.Errorf("the full disks are %#v, want %q", s.FullDisks, full)
		}
	}
}

func TestANodeThatRunsTwiceHidesNoMissingCopy(t *testing.T) {
	sc := scene{generations: []string{"a b c"}, running: "a:0 b:0", facts: func(_ *Facts, snap *placement.Snapshot) {
		snap.Doubles = []placement.Double{{ID: "a", Addr: "a:5000", Other: "copy:5000"}}
	}}
	const want = "a runs twice, so clients may get outdated values. All keys have only two copies. No other node may fail."
	if s := sc.judge(t); s.Summary != want {
		t.Errorf("got  %s\nwant %s", s.Summary, want)
	}
}

func TestRefusalsOfTheGatewayItselfCountForAllSlots(t *testing.T) {
	for says, change := range map[string]func(*Facts, *placement.Snapshot){
		"No key can be written":         func(f *Facts, _ *placement.Snapshot) { f.WritesBlocked = true },
		"No key can be read or written": func(f *Facts, _ *placement.Snapshot) { f.ClockError = errors.New("it has jumped") },
	} {
		sc := scene{generations: []string{"a b c d e"}, running: "a:0 b:0 c:0", facts: change}
		if s := sc.judge(t); s.Unavailable != hashring.Slots || !strings.HasPrefix(s.Summary, says) {
			t.Errorf("%d slots are unavailable: %s\nwant all: %s", s.Unavailable, s.Summary, says)
		}
	}
}

func TestANodeOfTheLastReleaseIsToBeUpgraded(t *testing.T) {
	f := factsOf(t, 3)
	f.Refusals = map[string]string{"a": wire.LastReleaseNode}
	want := []Todo{{"a runs 0.13, and is rejected since this cluster's upgrade is final", "upgrade the node"}}
	if got := Judge(f).Todo; !slices.Equal(got, want) {
		t.Errorf("Todo = %q, want %q", got, want)
	}
}

func TestProgramsThatAreTooOldShareOneTodo(t *testing.T) {
	f := factsOf(t, 3)
	f.TooOld, f.Refusals = []string{"node b", "gateway g"}, map[string]string{"a": wire.TooOldNode, "b": wire.TooOldNode}
	want := []Todo{{"a release before 0.13 runs on gateway g, node a, node b", wire.UpgradePaths}}
	if got := Judge(f).Todo; !slices.Equal(got, want) {
		t.Errorf("Todo = %q, want %q", got, want)
	}
}

func TestAdviceDoesNotDependOnTheWordsOfANode(t *testing.T) {
	for want, change := range map[string]func(*Facts){
		"a refuses this gateway, since Consul doesn't list it": func(f *Facts) {
			f.Refusals, f.Unlisted = map[string]string{"a": "other words"}, []string{"a"}
		},
		"a is not ready, because other words": func(f *Facts) { f.Reports["a"].Unusable = "other words" },
	} {
		f := factsOf(t, 3)
		change(&f)
		if got := Judge(f).Todo; len(got) != 1 || got[0].Trouble != want {
			t.Errorf("Todo = %q, want %q", got, want)
		}
	}
}
