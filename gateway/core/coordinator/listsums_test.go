package coordinator_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

func inClusterOf(t *testing.T, nodes int, test func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newCluster(t, 1, 3, []string{"a", "b", "c", "d", "e"}[:nodes]...)) })
}

func TestAListDoesNotPayForDeletedKeys(t *testing.T) {
	tier.CI(t)
	for _, tt := range []struct {
		name         string
		nodes, apart int // the live keys are the last, and those so far apart before it
	}{{"a queue", 3, 1}, {"leases", 5, 4000}} {
		t.Run(tt.name, func(t *testing.T) {
			inClusterOf(t, tt.nodes, func(t *testing.T, c *cluster) {
				dead := queue(0, 20_005, versionIn(-time.Minute, 1), true)
				for i := range 5 {
					live := 20_004 - i*tt.apart
					c.plant(queue(live, live+1, versionIn(-time.Minute, 1), false)...)
					dead = slices.Delete(dead, live, live+1)
				}
				w := c.wired()
				page := func(prefix string, limit, want int, opt coordinator.ReadOptions) func() {
					return func() {
						if got := firstPage(t, w.Coordinator, prefix, limit, opt); got != want {
							t.Errorf("List(%q, %d) has %d keys, want %d", prefix, limit, got, want)
						}
					}
				}
				slash := coordinator.ReadOptions{Separator: "/"}
				lists := map[string]func(){
					"names":                page("queue/", 1000, 5, coordinator.ReadOptions{}),
					"values":               page("queue/", 1000, 5, coordinator.ReadOptions{Values: true}),
					"separator":            page("queue/", 1000, 5, slash),
					"short page":           page("queue/", 1, 1, coordinator.ReadOptions{}),
					"root":                 page("", 1000, 5, coordinator.ReadOptions{}),
					"root, separator":      page("", 1000, 1, slash),
					"for the folder cache": func() { scanAll(t, w.Coordinator, "queue/", slash) },
				}
				without := map[string]int64{}
				for name, list := range lists {
					without[name] = w.cost(list)
				}
				c.plant(dead...)
				for name, list := range lists {
					with := w.cost(list)
					if t.Logf("%s: %d and %d bytes", name, without[name], with); with > 5*without[name] {
						t.Errorf("%s: %d bytes with tombstones, want at most 5 times %d", name, with, without[name])
					}
				}
			})
		})
	}
}

// A node's page ends after so many tombstones, however few bytes they take. Nodes with different slots get
// differently far, and are asked again for the range that all have reached.
func TestSumsOfMoreTombstonesThanOnePageHolds(t *testing.T) {
	tier.CI(t)
	inClusterOf(t, 4, func(t *testing.T, c *cluster) {
		c.plant(queue(0, 50_000, versionIn(-time.Minute, 1), true)...)
		c.plant(queue(50_000, 50_005, versionIn(-time.Minute, 1), false)...)
		c.kill("a")
		c.passing("b", "c", "d")
		m := &meter{cluster: c}
		keys, _ := listWith(t, m.coordinator(coordinator.Options{}), 1000, coordinator.ReadOptions{})
		if asked := c.count(wire.OpList); len(keys) != 5 || asked != 3*3 || m.records.Load() > 20 {
			t.Errorf("%d keys from %d records and %d requests, want 5 from at most 20 and three rounds of 3",
				len(keys), m.records.Load(), asked)
		}
	})
}

// withoutSums returns a coordinator for which some nodes send all tombstones in place of sums, as a node may.
func (c *cluster) withoutSums(writer uint64, skew time.Duration, old ...string) *coordinator.Coordinator {
	clock := record.NewClock(func() time.Time { return time.Now().Add(skew) }, writer, 5*time.Second)
	return c.newCoordinator(c.view.Load, interceptor{c, func(m message) {
		if slices.Contains(old, m.node) {
			m.Request = new(*m.Request)
			m.List.SumBefore, m.List.UpTo = record.Version{}, ""
		}
		c.deliver(m)
	}}, clock, coordinator.Options{})
}

// Where sums can't help, a list takes at most one round more than without them.
func TestSumsCostLittleWhereTheyDoNotHelp(t *testing.T) {
	inClusterOf(t, 4, func(t *testing.T, c *cluster) {
		records := queue(0, 6000, versionIn(-time.Minute, 1), true)
		for i := range 3000 { // the first half has few tombstones, and the second nothing else
			records[i].Deleted = i%10 == 0
		}
		c.plant(records...)
		requests := func(after string, old ...string) int {
			co, before := c.withoutSums(1, 0, old...), c.count(wire.OpList)
			from := coordinator.ReadOptions{From: func(string) bool { return true }} // all nodes are asked
			if _, err := co.List(t.Context(), "queue/", after, 1000, from); err != nil {
				t.Fatal(err)
			}
			return c.count(wire.OpList) - before
		}
		if got, plain := requests(""), requests("", c.ids...); got != plain {
			t.Errorf("few tombstones: %d requests, want %d as without sums", got, plain)
		}
		half := records[3000].Key
		if got, plain := requests(half, "a", "b"), requests(half, c.ids...); got > plain+len(c.ids) {
			t.Errorf("beside nodes that send no sums: %d requests, want one round more than %d at most", got, plain)
		}
	})
}

// A dispute is a key whose replicas differ, since a write has reached only one of them.
type dispute struct {
	key   string
	newer record.Version // the version by which a list shows that write; zero for a deletion
}

// plantFolder stores a random folder, in which most keys are deleted. It returns the keys whose value depends on
// the replicas that are asked.
func (c *cluster) plantFolder(rng *rand.Rand, prefix string) (disputes []dispute) {
	byNode, keys := map[string][]record.Record{}, 1+rng.IntN(120)
	liveShare, oddShare := rng.Float64()/2, float64(rng.IntN(3))/float64(keys)
	for i := range keys {
		key := fmt.Sprintf("%s%d%s%03d", prefix, rng.IntN(3), []string{"/", "/", "-"}[rng.IntN(3)], i)
		age := time.Duration(rng.Int64N(int64(10 * time.Second)))
		value := record.Record{Key: key, Version: versionIn(-age-time.Second, 1), Value: []byte("v")}
		tombstone := record.Record{Key: key, Version: versionIn(-age, 1), Deleted: true}
		held := []record.Record{tombstone, tombstone, tombstone}
		if rng.Float64() < liveShare {
			held = []record.Record{value, value, value}
		} else if rng.Float64() < oddShare {
			changed := tombstone
			switch rng.IntN(7) {
			case 0, 1: // one replica has the deletion, and another has missed the value
				held[1], held[2], disputes = value, record.Record{}, append(disputes, dispute{key: key})
			case 2: // the same, but that one has an earlier deletion
				changed.Version = versionIn(-age-2*time.Second, 1)
				held[1], held[2], disputes = value, changed, append(disputes, dispute{key: key})
			case 3:
				value.Version = versionIn(0, 2)
				held[0], disputes = value, append(disputes, dispute{key, value.Version})
			case 4: // one replica has collected it
				held[0] = record.Record{}
			case 5:
				held[0].Ballot = versionIn(0, 2)
			case 6:
				changed.Lock = new(record.Lock)
				if rng.IntN(2) == 0 {
					changed = changed.WithPending(record.Version{HLC: changed.Version.HLC, Writer: 2})
				}
				held = []record.Record{changed, changed, changed}
			}
		}
		for i, place := range rng.Perm(3) {
			if id := placement.NodeID(c.view.Load().ReplicaSet(hashring.SlotOf(key)).Nodes[place]); held[i].Key != "" {
				byNode[id] = append(byNode[id], held[i])
			}
		}
	}
	for id, records := range byNode {
		c.plantOn(id, records...)
	}
	return disputes
}

// merged returns the round of some nodes' answers to a request, and all that a list takes from it: the keys that
// have a value, are ordered, or have to be read.
func (c *cluster) merged(ids []string, req wire.Request) (s *listmerge.Round, keys []string) {
	s = new(listmerge.Layouts).NewRound(c.view.Load(), func(int) int { return 2 }, func(int) bool { return true })
	s.Prefix, s.Separator, s.SumBefore, s.UpTo = req.Key, req.List.Separator, req.List.SumBefore, req.List.UpTo
	for _, id := range ids {
		answer := make(chan wire.Response, 1)
		c.nodes[id].real.Handle(&req, func(resp wire.Response) { answer <- resp })
		s.Add((<-answer).Report)
	}
	if !s.HasQuorum() {
		c.t.Fatalf("%v are no quorum", ids)
	}
	entries, unsure := s.Keys()
	for i, e := range entries {
		if read := slices.Contains(unsure, i); read || e.Ordered || !e.Deleted() {
			keys = append(keys, fmt.Sprint(e.Key, " ", e.Version, e.Ordered, read))
		}
	}
	return s, keys
}

// If the sums agree, a round has exactly the result of one without sums, whatever the nodes hold.
func TestARoundWithSumsIsThePlainRound(t *testing.T) {
	tier.CI(t)
	for _, nodes := range []int{3, 5} {
		inClusterOf(t, nodes, func(t *testing.T, c *cluster) {
			agreed, differed := 0, 0
			for seed := range uint64(3 * defaultSeeds) {
				rng, prefix := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint(seed, "/")
				c.plantFolder(rng, prefix)
				ids := slices.Clone(c.ids)
				rng.Shuffle(nodes, func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
				ids = ids[rng.IntN(2):]
				req := wire.Request{Op: wire.OpList, Key: prefix, Limit: wire.MaxList, Generation: c.doc.Generation,
					List: wire.ListOptions{Separator: []string{"", "/"}[rng.IntN(2)]}}
				_, want := c.merged(ids, req)
				req.Limit, req.List.SumBefore = 1+rng.IntN(80), versionIn(time.Duration(rng.IntN(9)-4)*time.Second, 0)
				req.List.UpTo = []string{"", "", prefix + "1/050"}[rng.IntN(3)]
				s, got := c.merged(ids, req)
				if !s.SumsAgree() {
					differed++
					continue
				}
				if slices.ContainsFunc(ids, func(id string) bool {
					return len(s.Parts[placement.Identity(id, c.nodes[id].diskName())].Sums) > 0
				}) {
					agreed++
				}
				if end := s.End(); end != "" {
					want = slices.DeleteFunc(want, func(line string) bool { return line > wire.Behind(end) })
				}
				if !slices.Equal(got, want) {
					t.Fatalf("%d nodes, seed %d: with sums\n%q, want\n%q", nodes, seed, got, want)
				}
			}
			if min(agreed, differed) < defaultSeeds/5 {
				t.Errorf("sums agreed %d times and differed %d: too seldom to show anything", agreed, differed)
			}
		})
	}
}

// A list with sums shows what a later one without them shows, which asks other nodes. They may differ only by a
// write that the first has not met. Clocks are wrong, some nodes are older, and at last slots move.
func TestAListWithSumsShowsNothingThatALaterListTakesBack(t *testing.T) {
	tier.CI(t)
	for _, nodes := range []int{3, 4} {
		inClusterOf(t, nodes, func(t *testing.T, c *cluster) {
			disputes := make([][]dispute, defaultSeeds)
			for seed := range disputes {
				disputes[seed] = c.plantFolder(rand.New(rand.NewPCG(uint64(seed), 0)), fmt.Sprint(seed, "/"))
			}
			for seed := range disputes {
				if seed == defaultSeeds*9/10 {
					c.add("new")
					c.start("new")
					c.moveTo(c.ids...)
				}
				rng := rand.New(rand.NewPCG(uint64(seed), 1))
				list := func(co *coordinator.Coordinator) map[string]record.Version {
					away, found := c.ids[rng.IntN(len(c.ids))], map[string]record.Version{}
					opt := coordinator.ReadOptions{From: func(id string) bool { return id != away }}
					for after, limit := "", 1+rng.IntN(40); ; {
						page, err := co.List(t.Context(), fmt.Sprint(seed, "/"), after, limit, opt)
						if err != nil {
							t.Fatalf("%d nodes, seed %d: %v", nodes, seed, err)
						}
						for _, k := range page.Keys {
							found[k.Key] = k.Version
						}
						if after = page.Next; after == "" {
							return found
						}
					}
				}
				skew, old := time.Duration(rng.IntN(7)-3)*time.Second, c.ids[:rng.IntN(4)/3]
				first := list(c.withoutSums(uint64(10+2*seed), skew, old...))
				later := list(c.withoutSums(uint64(11+2*seed), 0, c.ids...))
				for _, d := range disputes[seed] {
					if first[d.key] != d.newer && later[d.key] == d.newer {
						delete(first, d.key)
						delete(later, d.key)
					}
				}
				if !maps.Equal(first, later) {
					t.Fatalf("%d nodes, seed %d: with sums\n%v, and later\n%v", nodes, seed, first, later)
				}
			}
		})
	}
}

// The keys are gone from a cached folder, although no node names them any more.
func TestAScanWithSumsDropsCachedKeys(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 20)
		for i := range 19 {
			if _, _, err := m.co.Delete(t.Context(), fmt.Sprintf("app/%04d", i)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute) // fake time
		if m.scan(); len(m.keys) != 1 || m.cursor.Recheck() {
			t.Fatalf("%d keys, and Recheck() = %t, want 1 and false", len(m.keys), m.cursor.Recheck())
		}
		mustPut(t, m.co, "app/0003", "back")
		if named := m.wantCurrent("a key is back"); named != 1 {
			t.Errorf("the nodes named %d keys, want 1", named)
		}
	})
}

// Two passes over a tree tell by the digest that a key came and went, also if the gateway's clock lies ahead.
func TestADigestCountsOldTombstones(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, digests := c.coordinator(1, 0, coordinator.Options{}), map[uint64]bool{}
		for i := range 3 {
			c.plant(queue(i, i+1, versionIn(-time.Minute, 1), true)...)
			page, err := co.List(t.Context(), "", "", 9, coordinator.ReadOptions{Digest: true})
			if err != nil || digests[page.Digest] {
				t.Fatalf("with %d tombstones: digest %x, %v, want a new one", i+1, page.Digest, err)
			}
			digests[page.Digest] = true
		}
	})
}
