package coordinator_test

import (
	"maps"
	"slices"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// beginReadsAt fixes the random numbers of the cluster's coordinators, so that a Get of "k" asks this replica first.
func (c *cluster) beginReadsAt(id string) {
	replicas := c.view.Load().Replicas(c.view.Load().Slot("k"))
	i := slices.IndexFunc(replicas, func(r placement.Replica) bool { return r.ID == id })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fixedRandom = (float64(i) + 0.5) / float64(len(replicas))
}

// fromEachReplica runs a test once for each replica at which a Get of "k" can begin.
func fromEachReplica(t *testing.T, test func(t *testing.T, c *cluster, first string, others []string)) {
	t.Helper()
	for _, first := range []string{"a", "b", "c"} {
		t.Run("from "+first, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				c.beginReadsAt(first)
				test(t, c, first, slices.DeleteFunc(slices.Clone(c.ids), func(id string) bool { return id == first }))
			})
		})
	}
}

func TestWhichReplicasSendAHotKeysValue(t *testing.T) {
	const reads = 900
	get := func(opt coordinator.ReadOptions) func(*testing.T, *coordinator.Coordinator) error {
		return func(t *testing.T, co *coordinator.Coordinator) error {
			_, err := co.Get(t.Context(), "k", opt)
			return err
		}
	}
	for name, row := range map[string]struct {
		self    string
		read    func(*testing.T, *coordinator.Coordinator) error
		senders []string // sorted
	}{
		"all share reads":       {"", get(coordinator.ReadOptions{}), []string{"a", "b", "c"}},
		"all share stale reads": {"", get(coordinator.ReadOptions{Stale: true}), []string{"a", "b", "c"}},
		"a node asks itself":    {"b", get(coordinator.ReadOptions{}), []string{"b"}},
		"a write keeps the ring order": {"", func(t *testing.T, co *coordinator.Coordinator) error {
			_, err := co.Replace(t.Context(), valued("k", "v"), func(record.Record) bool { return true })
			return err
		}, []string{"a"}}, // the first replica of "k"
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				mustPut(t, c.coordinator(1, 0, coordinator.Options{}), "k", "v")
				c.messages.Wait()
				values := map[string]int{}
				co := c.intercepted(2, coordinator.Options{Self: row.self}, func(m message) {
					if m.Op == wire.OpRead && !m.HeadOnly {
						values[m.node]++
					}
					c.deliver(m)
				})
				for range reads {
					if err := row.read(t, co); err != nil {
						t.Fatal(err)
					}
				}
				if !slices.Equal(slices.Sorted(maps.Keys(values)), row.senders) {
					t.Fatalf("the values came from %v, want them from %v", values, row.senders)
				}
				total, even := 0, reads/len(row.senders)
				for id, sent := range values {
					total += sent
					// With three senders, 35% is seven standard deviations of a random choice.
					if sent < even*65/100 || sent > even*135/100 {
						t.Errorf("%s has sent %d values, want about %d: %v", id, sent, even, values)
					}
				}
				if total != reads {
					t.Errorf("%d reads have fetched %d values, want one each: %v", reads, total, values)
				}
			})
		})
	}
}
