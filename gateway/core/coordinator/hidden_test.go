package coordinator_test

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestListsLeaveOutHiddenKeys(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := &meter{cluster: c}
		co := m.coordinator(coordinator.Options{})
		const writers = 300
		for i := range writers {
			mustPut(t, co, fmt.Sprint(record.WritersPrefix, i), "v")
		}
		mustPut(t, co, record.BackupKey, "v")
		mustPut(t, co, record.FoldersKey, "v")
		var shown []string
		check := func() {
			t.Helper()
			c.messages.Wait()
			for _, separator := range []string{"", "/", "r", "1"} {
				want := slices.CompactFunc(slices.Sorted(slices.Values(shown)), func(a, b string) bool {
					a, _ = wire.Subfolder(a, "", separator)
					b, _ = wire.Subfolder(b, "", separator)
					return a == b
				})
				for _, limit := range []int{1, 2, 1000} {
					m.records.Store(0)
					got, _ := listWith(t, co, limit, coordinator.ReadOptions{Separator: separator})
					if !slices.Equal(coordinator.Keys(got), want) {
						t.Errorf("separator %q, pages of %d: %q, want %q", separator, limit,
							coordinator.Keys(got), want)
					}
					if c.messages.Wait(); limit == 1 && m.records.Load() > writers {
						t.Errorf("separator %q: the nodes sent %d records, so hidden ones weren't skipped",
							separator, m.records.Load())
					}
				}
			}
		}
		check()
		for _, key := range []string{"app/a", ".ringkv/writers0", ".ringkv/foo", ".ringkv/c", ".env"} {
			mustPut(t, co, key, "v")
			shown = append(shown, key)
			check()
		}
		if got := listAll(t, co, record.ReservedPrefix, 100); len(got) != writers+2+3 {
			t.Errorf("%d keys below %s, want %d", len(got), record.ReservedPrefix, writers+2+3)
		}
	})
}

// The folder cache, and so the index of a blocking query, follows from Scan and Changes.
func TestFollowersDoNotSeeHiddenKeys(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for prefix, want := range map[string]int{"": 1, ".ringkv": 1, record.ReservedPrefix: 2} {
			write := func() {
				mustPut(t, co, record.BackupKey, "v")
				mustPut(t, co, ".ringkv/foo", "v")
				c.messages.Wait()
			}
			write()
			scanned := 0
			cursor, err := co.Scan(t.Context(), prefix, coordinator.FollowOptions{},
				func(keys []coordinator.Entry, _ string) (bool, error) {
					scanned += len(keys)
					return false, nil
				})
			if err != nil || scanned != want {
				t.Fatalf("Scan(%q) has %d keys, %v, want %d", prefix, scanned, err, want)
			}
			write()
			changed, _, err := co.Changes(t.Context(), prefix, cursor, coordinator.FollowOptions{})
			if err != nil || len(changed) != want {
				t.Errorf("Changes(%q) has %d keys, %v, want %d", prefix, len(changed), err, want)
			}
		}
	})
}
