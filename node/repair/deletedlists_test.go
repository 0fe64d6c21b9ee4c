package repair_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store"
)

// deleteWithoutSweep runs a deletion whose tombstones no disk takes.
func (c *deletionCluster) deleteWithoutSweep(t coordinator.TreeDeletion) *record.Deletion {
	c.T.Helper()
	c.RefuseWrites(func(b store.Batch) bool { return len(b.Records) > 10 && b.Records[0].Deleted })
	d, err := c.gateway.DeleteTree(c.T.Context(), t)
	if err != nil {
		c.T.Fatal(err)
	}
	time.Sleep(time.Second)
	return d
}

// listOnNode returns the keys that the node a lists, also those without a value.
func (c *deletionCluster) listOnNode(req wire.Request) (keys []string) {
	req.Op, req.Limit = wire.OpList, 3
	for {
		page := c.Ask("a", new(req)).Report
		for _, rec := range page.Records {
			keys, req.After = append(keys, rec.Key), rec.Key
		}
		if !page.More {
			return keys
		}
	}
}

// keyInSlot returns a key of the folder's slot that begins with prefix.
func keyInSlot(prefix string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint(prefix, i); hashring.SlotOf(key) == folderSlot {
			return key
		}
	}
}

func TestAListSeeksPastADeletedFolder(t *testing.T) {
	withFolder(t, largeFolder, firstReplicas, func(c *deletionCluster) {
		before, behind, spared := keyInSlot("e/"), keyInSlot("g/"), []string{c.keys[7], c.keys[3000]}
		c.store([]string{before, behind}, firstReplicas...)
		time.Sleep(time.Second)
		c.deleteWithoutSweep(coordinator.TreeDeletion{Prefix: "f/", Decide: func([]string) ([]string, error) { return spared, nil }})
		later := []string{c.keys[0], c.keys[2000], keyInSlot(c.keys[2000]), c.keys[largeFolder-1], keyInSlot("f/z")}
		c.store(later, firstReplicas...)
		all := slices.Sorted(slices.Values(slices.Concat(spared, later, []string{before, behind})))
		c.wantListed(all)
		for _, prefix := range []string{"", "f", "f/", c.keys[2000], c.keys[3000][:8]} {
			want := slices.DeleteFunc(slices.Clone(all), func(key string) bool { return !strings.HasPrefix(key, prefix) })
			c.KeysWalked.Store(0)
			got := c.listOnNode(wire.Request{Key: prefix})
			if walked := c.KeysWalked.Load(); !slices.Equal(got, want) || walked > 100 {
				c.T.Errorf("a list of %q looks at %d keys, and has %q, want %q", prefix, walked, got, want)
			}
		}
	})
}

func TestAListWalksADeletedFolderIfItMust(t *testing.T) {
	folder := coordinator.TreeDeletion{Prefix: "f/"}
	for name, test := range map[string]func(c *deletionCluster){
		"after a restart": func(c *deletionCluster) {
			c.deleteWithoutSweep(folder)
			c.store(c.keys[2000:2001], firstReplicas...)
			c.restart(firstReplicas...)
			time.Sleep(20 * time.Second)
			c.wantListed(c.keys[2000:2001])
		},
		"after many writes": func(c *deletionCluster) {
			c.deleteWithoutSweep(folder)
			var later []string
			for i := range 1100 {
				later = append(later, keyInSlot(fmt.Sprintf("f/z%04d%s", i, strings.Repeat("-", 1000))))
			}
			c.store(later, firstReplicas...)
			c.wantListed(later)
		},
		"as of an earlier moment": func(c *deletionCluster) {
			d := c.deleteWithoutSweep(folder)
			if got := c.listOnNode(wire.Request{Key: "f/", Ballot: d.Version.Previous()}); !slices.Equal(got, c.keys) {
				c.T.Errorf("the list has %d tombstones, want %d", len(got), len(c.keys))
			}
		},
		"for ringkv's own keys": func(c *deletionCluster) {
			own := keyInSlot(record.WritersPrefix)
			c.store([]string{keyInSlot("!"), own}, firstReplicas...)
			time.Sleep(time.Second)
			c.deleteWithoutSweep(coordinator.TreeDeletion{})
			if got := c.listOnNode(wire.Request{}); !slices.Equal(got, []string{own}) {
				c.T.Errorf("the list has %.100q, want %q", got, own)
			}
		},
	} {
		t.Run(name, func(t *testing.T) { withFolder(t, largeFolder, firstReplicas, test) })
	}
}

func TestALargeDeletionIsAboveItsKeysAndNotFarAhead(t *testing.T) {
	for name, tt := range map[string]struct {
		key   string
		ahead time.Duration
	}{
		"a key of the folder is a little ahead": {folderKeys()[largeFolder], record.MaxCeilingLead / 2},
		"another key is far ahead":              {"k", 24 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, largeFolder, firstReplicas, func(c *deletionCluster) {
				rec := c.Record(tt.key, c.At(-tt.ahead), "ahead")
				for _, id := range firstReplicas {
					c.Want(id, &wire.Request{Op: wire.OpRepair, Key: rec.Key, Record: rec}, wire.OK)
				}
				d := c.delete()
				if d.Version.Time().After(time.Now()) || d.Version.After(rec.Version) != d.Covers(tt.key) {
					c.T.Errorf("at %v, the deletion is dated %v, and the key %v", time.Now(), d.Version.Time(), rec.Version.Time())
				}
			})
		})
	}
}

// Only a walk finds a damaged record, which may be newer than the deletion.
func TestAListOfADeletedFolderNamesItsDamagedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicatest.New(t, repair.Options{Every: 24 * time.Hour}, "a", "b", onDisk)
		time.Sleep(10 * time.Second)
		for _, n := range []string{"6", "7", "8"} {
			c.Write("key"+n, c.At(0), "value-"+n+".", onDisk)
		}
		c.Kill(onDisk)
		c.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		c.Start(onDisk)
		wantNoLies(c, onDisk, "key7", "value-7.") // which is how the damage is noticed
		c.RefuseWrites(func(b store.Batch) bool { return len(b.Records) > 0 })
		d := record.Deletion{ID: c.At(0), Prefix: "key"}
		announcement := commitOf(d)
		announcement.List.Deletions.Step = wire.AnnounceDeletion
		d.Version = record.At(c.Ask(onDisk, announcement).Report.Deletions.Newest.Moment().Add(time.Second))
		c.Want(onDisk, commitOf(d), wire.OK)
		listed := c.Ask(onDisk, &wire.Request{Op: wire.OpList, Key: "key", Limit: 10}).Report.Records
		if len(listed) != 1 || listed[0].Key != "key7" {
			t.Errorf("the list has %+v, want only the damaged key7", listed)
		}
	})
}
