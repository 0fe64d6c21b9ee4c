package membership

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

// Each row is a state of the world, and what is known of the nodes once they were asked. The rows
// follow each other.
func TestHowNodesAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(cluster)
		n := newNodes(c.probe, c.isBroken, quiet().Log)
		n.probeSuspects(t.Context())
		if n.Snapshot() != nil {
			t.Errorf("nodes are known before Consul has told of any: %s", shown(n.Snapshot()))
		}
		for _, tt := range []struct {
			name, consul, dead, broken string
			atOnce, want               string
			asked                      string
		}{
			{"all is well", "a b c", "", "", "a b c", "a b c", ""},
			{"another team's check fails", "a b! c!", "", "", "a b! c!", "a b! c!", "b c"},
			{"all fail", "a! b! c!", "", "", "a! b! c!", "a! b! c!", "a b c"},
			{"one passes again", "a! b c!", "", "", "a! b c!", "a! b c!", "a c"},
			{"agents are gone, and so are their nodes", "a", "", "", "a b! c!", "a b! c!", "b c"},
			{"one of these dies", "a", "c", "", "a b! c!", "a b! c!?", "b c"},
			{"Consul is empty", "", "c", "", "a! b! c!?", "a! b! c!?", "a b c"},
			{"and knows all again", "a b c", "", "", "a b c?", "a b c", "c"},
			{"one dies", "a b c!", "c", "c", "a b c!", "a b c!?", "c"},
			{"it is back", "a b c", "", "", "a b c?", "a b c", "c"},
			{"a dead node passes for ever", "a b c", "c", "c", "a b c", "a b c?", "c"},
			{"its connection was forgotten", "a b c", "c", "", "a b c?", "a b c?", "c"},
			{"only the connection is broken", "a b c", "", "b", "a b c?", "a b c", "b c"},
			{"a node was never seen alive", "a b c d!", "d", "", "a b c d!", "a b c d!?", "d"},
		} {
			c.mu.Lock()
			c.dead, c.broken, c.asked = set(tt.dead), set(tt.broken), nil
			c.mu.Unlock()
			n.take(c.say(tt.consul))
			if got := shown(n.Snapshot()); got != tt.atOnce {
				t.Errorf("%s: %q at once, want %q", tt.name, got, tt.atOnce)
			}
			n.probeSuspects(t.Context())
			if got := shown(n.Snapshot()); got != tt.want {
				t.Errorf("%s: %q after they were asked, want %q", tt.name, got, tt.want)
			}
			for id := range strings.FieldsSeq(tt.asked) {
				if !slices.Contains(c.asked, id) {
					t.Errorf("%s: asked %q, want %s among them", tt.name, c.asked, id)
				}
			}
			if more := len(c.asked) - len(strings.Fields(tt.asked)); more > 1 {
				t.Errorf("%s: asked %q, want %q and one more at most", tt.name, c.asked, tt.asked)
			}
		}
	})
}

// While a node's agent is stopped, Consul doesn't list it. Once forgotten, it would stay so.
func TestOneMissedAnswerForgetsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(cluster)
		n := newNodes(c.probe, c.isBroken, quiet().Log)
		n.take(c.say("a b"))
		n.take(c.say("a"))
		for _, tt := range []struct {
			dead string
			wait time.Duration
			want string
		}{{"b", 0, "a b!?"}, {"", 0, "a b!"}, {"b", forgetAfter - 1, "a b!?"}, {"b", 1, "a"}} {
			time.Sleep(tt.wait)
			c.dead = set(tt.dead)
			n.probeSuspects(t.Context())
			if got := shown(n.Snapshot()); got != tt.want {
				t.Errorf("known: %q, want %q", got, tt.want)
			}
		}
	})
}

// The agent of a dead node may have lost its token: it is called passing for ever. Nobody may have
// sent it a request yet.
func TestADeadNodeThatPassesIsNoticedWithoutARequest(t *testing.T) {
	c := &cluster{dead: set("b")}
	n := newNodes(c.probe, c.isBroken, quiet().Log)
	n.take(c.say("a b c"))
	for range 3 {
		n.probeSuspects(t.Context())
	}
	if got := shown(n.Snapshot()); got != "a b? c" {
		t.Errorf("known after three rounds: %q, want b silent", got)
	}
}

// A node that starts again elsewhere, or with another disk, isn't what the old one was.
func TestANodeThatMovesIsAnotherOne(t *testing.T) {
	c := &cluster{dead: set("a"), broken: set("a")}
	n := newNodes(c.probe, c.isBroken, quiet().Log)
	r := c.say("a")
	n.take(r)
	n.probeSuspects(t.Context())
	r.Entries[0].Addr = "elsewhere:5000"
	n.take(r)
	if got := n.Snapshot().Members[0]; !got.Passing() || got.Addr != "elsewhere:5000" {
		t.Errorf("after a move: %+v, want it to pass at its new address", got)
	}
}

// Consul was restored from a snapshot of the time when a and b were elsewhere. Their agents mend
// that a minute or two later.
func TestANodeIsWhereItAnswers(t *testing.T) {
	where := map[string]string{"a": "a:5000", "b": "b:5000"}
	probe := func(_ context.Context, m placement.Member) error {
		if where[m.ID] != m.Addr {
			return errDown
		}
		return nil
	}
	n := newNodes(probe, nil, quiet().Log)
	now, old := new(cluster).say("a b"), new(cluster).say("a b")
	old.Entries[0].Addr, old.Entries[1].Addr = "b:5000", "old:5000"
	want := func(a, b string) {
		t.Helper()
		n.probeSuspects(t.Context())
		for id, addr := range map[string]string{"a": a, "b": b} {
			if m := n.Snapshot().Member(id); m.Addr != addr || !m.Passing() {
				t.Errorf("%+v, want that it passes at %s", m, addr)
			}
		}
	}
	n.take(now)
	want("a:5000", "b:5000")
	n.take(old)
	want("a:5000", "b:5000")
	where["b"] = "old:5000" // it moves there in truth
	want("a:5000", "old:5000")
	n.take(now)
	want("a:5000", "old:5000")
}

func TestAnUnchangedAnswerWakesNobody(t *testing.T) {
	c := new(cluster)
	n := newNodes(c.probe, nil, quiet().Log)
	wakes := n.Subscribe()
	for range 2 {
		n.take(c.say("a b!"))
		n.probeSuspects(t.Context())
	}
	<-wakes
	select {
	case <-wakes:
		t.Error("two wake-ups for one change")
	default:
	}
}

func TestAskingEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{latency: time.Hour}
		n := newNodes(c.probe, nil, quiet().Log)
		n.take(c.say("a!"))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { n.probeSuspects(ctx); close(done) }()
		synctest.Wait()
		cancel()
		start := time.Now()
		<-done
		if took := time.Since(start); took > 0 {
			t.Errorf("ask went on for %v", took)
		}
		if got := shown(n.Snapshot()); got != "a!" { // and not: it gave no answer
			t.Errorf("known: %q, want a! as before", got)
		}
		n.probeSuspects(t.Context())
		if got := shown(n.Snapshot()); got != "a!?" {
			t.Errorf("a node that hangs is %q, want a!?", got)
		}
	})
}

func TestAListIsFollowedByAsking(t *testing.T) {
	c := &cluster{dead: set("b:1")}
	n := listNodes([]string{"c:1", "a:1", "b:1"}, c.probe, quiet().Log)
	if n.Snapshot() != nil {
		t.Error("a snapshot before anybody was asked")
	}
	n.probeSuspects(t.Context())
	if got := shown(n.Snapshot()); got != "a:1 b:1? c:1" || n.Snapshot().Members[0].Addr != "a:1" {
		t.Errorf("known: %q, want b:1 silent, each at its address", got)
	}
	c.dead = set("a:1 b:1 c:1")
	n.probeSuspects(t.Context())
	if got := shown(n.Snapshot()); got != "a:1? b:1? c:1?" {
		t.Errorf("known: %q, want all silent", got)
	}
}

// Somebody who names a node in another way than it names itself finds out from the log.
func TestWhyANodeIsSilentIsSaidOnce(t *testing.T) {
	var why atomic.Pointer[error]
	var text strings.Builder
	log := slog.New(slog.NewTextHandler(&text, nil))
	probe := func(context.Context, placement.Member) error { return *why.Load() }
	n := listNodes([]string{"a:1"}, probe, log)
	reset := func(port int) error {
		return &net.OpError{Op: "read", Source: &net.TCPAddr{Port: port}, Err: errors.New("reset")}
	}
	other := errors.New("this is localhost:1")
	for _, err := range []error{reset(40001), reset(40002), other, nil, other} {
		why.Store(&err)
		n.probeSuspects(t.Context())
		n.probeSuspects(t.Context())
	}
	for what, want := range map[string]int{"read: reset": 1, "this is localhost:1": 2} {
		if got := strings.Count(text.String(), what); got != want {
			t.Errorf("%q stands %d times in the log, want %d:\n%s", what, got, want, text.String())
		}
	}
}

func TestRegistrationsThatMakeNoSenseAreSaidOnce(t *testing.T) {
	var text strings.Builder
	n := newNodes(nil, nil, slog.New(slog.NewTextHandler(&text, nil)))
	entry := func(id, addr string, created uint64) Entry {
		e := Entry{Member: member(id), Created: created}
		e.Addr = addr
		return e
	}
	twice := Registrations{Skipped: []string{"instance x was skipped"}, Entries: []Entry{
		entry("a", "old:1", 1), entry("a", "a:1", 2), entry("b", "c:1", 1), entry("c", "c:1", 2)}}
	for range 3 {
		n.take(twice)
	}
	for _, line := range []string{"instance x was skipped", "node a is registered twice",
		"two nodes are registered at c:1"} {
		if got := strings.Count(text.String(), line); got != 1 {
			t.Errorf("%q stands %d times in the log, want once:\n%s", line, got, text.String())
		}
	}
	if got := shown(n.Snapshot()); got != "a c" {
		t.Errorf("known: %q, want the newer registrations, a and c", got)
	}
}

// Whatever Consul says, a node that is alive stays known. After the last fault, all is as it is.
func TestNodesThatAreAliveStayKnown(t *testing.T) {
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			ids := []string{"a", "b", "c", "d", "e"}
			some := func(mark string) string {
				var words []string
				for _, id := range ids {
					switch random.IntN(3) {
					case 0:
						words = append(words, id)
					case 1:
						words = append(words, id+mark)
					}
				}
				return strings.Join(words, " ")
			}
			c := new(cluster)
			n := newNodes(c.probe, c.isBroken, quiet().Log)
			n.take(c.say("a b c d e"))
			run(t, func(ctx context.Context) error {
				poll.Every(ctx, probeEvery, nil, n.probeSuspects)
				return nil
			})
			for range 30 {
				c.mu.Lock()
				c.broken = set(some(""))
				c.mu.Unlock()
				n.take(c.say(some("!")))
				sleep(t.Context(), time.Duration(random.Int64N(int64(3*time.Second))))
				for _, id := range ids {
					if n.Snapshot().Member(id) == nil {
						t.Fatalf("seed %d: %s is alive and forgotten: %s", seed, id, shown(n.Snapshot()))
					}
				}
			}
			c.mu.Lock()
			c.broken = nil
			c.mu.Unlock()
			n.take(c.say("a b c d e"))
			sleep(t.Context(), 2*probeEvery)
			if got := shown(n.Snapshot()); got != "a b c d e" {
				t.Errorf("seed %d: known: %q in the end, want that all pass", seed, got)
			}
		})
	}
}

func TestRoutineQuestionsCanBeRare(t *testing.T) {
	c := new(cluster)
	n := newNodes(c.probe, c.isBroken, quiet().Log)
	n.routine = 15
	n.take(c.say("a b c"))
	for range 3 * n.routine {
		n.probeSuspects(t.Context())
	}
	if slices.Sort(c.asked); !slices.Equal(c.asked, []string{"a", "b", "c"}) {
		t.Errorf("asked %q, want each node once", c.asked)
	}
}

// The answer of a healthy node is late if this program is too busy to read it.
func TestASaturatedProgramWaitsLongerForNodes(t *testing.T) {
	for lag, want := range map[time.Duration]bool{0: true, probeTimeout / 4: false} {
		synctest.Test(t, func(t *testing.T) {
			n := listNodes([]string{"a:1"}, func(ctx context.Context, _ placement.Member) error {
				poll.Pause(ctx, 2*probeTimeout)
				return ctx.Err()
			}, quiet().Log)
			n.lag = func() time.Duration { return lag }
			if n.probeSuspects(t.Context()); n.Snapshot().Members[0].Silent != want {
				t.Errorf("with a lag of %v: %s, want silent = %v", lag, shown(n.Snapshot()), want)
			}
		})
	}
}

func TestANodeCountsOnceWithSeveralAgents(t *testing.T) {
	current := Entry{Member: placement.Member{Member: hashring.Member{ID: "a"}, Addr: "a:1", Key: "new"}, Created: 1}
	orphaned, stale := current, current
	orphaned.Failing = true // its agent has just died
	stale.Failing, stale.expired, stale.Key, stale.Created = true, true, "old", 2
	for _, entries := range [][]Entry{{current, current}, {stale, current}, {stale, orphaned}} {
		if members, warnings := newest(entries); len(members) != 1 || members[0].Key != "new" || len(warnings) > 0 {
			t.Errorf("newest(%+v) = %+v, %q, want the current registration, and no warning", entries, members, warnings)
		}
	}
}
