package repair_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store"
)

// largeFolder is a number of keys whose tombstones a node writes in the background.
const largeFolder = 4200

// A deletionCluster has the nodes a, b and c, a folder f/ in one slot, and a gateway. The nodes d and e hold no slot at first.
// Anti-entropy is so rare that it hides no fault. All sleeps are in fake time.
type deletionCluster struct {
	*replicatest.Cluster
	gateway *coordinator.Coordinator
	keys    []string
	// loses selects the messages that don't arrive. It may point to nil.
	loses atomic.Pointer[func(from, to string, req *wire.Request) bool]
	stop  map[string]func()
}

const gatewayHost = "gateway"

var (
	firstReplicas = []string{"a", "b", "c"}
	folderSlot    = hashring.SlotOf("k")
	// folderKeys returns sorted keys of the folder, in its one slot.
	folderKeys = sync.OnceValue(func() (keys []string) {
		for i := 0; len(keys) < largeFolder+1; i++ {
			if key := fmt.Sprintf("f/%08d", i); hashring.SlotOf(key) == folderSlot {
				keys = append(keys, key)
			}
		}
		return keys
	})
)

// withFolder runs a test on a folder whose keys are on the given nodes.
func withFolder(t *testing.T, size int, on []string, test func(c *deletionCluster)) {
	keys := folderKeys()[:size]
	synctest.Test(t, func(t *testing.T) {
		only := func(slot int) bool { return slot == folderSlot }
		c := &deletionCluster{keys: keys, stop: map[string]func(){},
			Cluster: replicatest.NewWithSlots(t, repair.Options{Every: 24 * time.Hour}, only, "a", "b", "c", "d", "e", gatewayHost)}
		time.Sleep(20 * time.Second)
		c.gateway = c.coordinatorOn(gatewayHost, time.Now)
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			c.finishOn(id)
		}
		c.lose(nil)
		c.Interfere(func(from, to string, req *wire.Request) *wire.Response {
			if loses := *c.loses.Load(); loses != nil && loses(from, to, req) {
				return &wire.Response{Status: wire.NotReady}
			}
			return nil
		})
		c.store(keys, on...)
		time.Sleep(time.Second)
		test(c)
	})
}

func (c *deletionCluster) coordinatorOn(id string, now func() time.Time) *coordinator.Coordinator {
	clock := record.NewClock(now, uint64(time.Now().UnixNano())+uint64(id[0]), record.DefaultMaxSkew)
	co, err := coordinator.New(c.View.Load, caller{c.Peers(id)}, clock, coordinator.Options{Only: c.Only})
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(co.Close)
	return co
}

func (c *deletionCluster) finishOn(id string) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	r, co := c.Nodes[id].Replica, c.coordinatorOn(id, time.Now)
	running.Go(func() { _ = repair.FinishTransactions(ctx, r, co) })
	c.stop[id] = func() { cancel(); running.Wait() }
	c.T.Cleanup(c.stop[id])
}

func (c *deletionCluster) restart(ids ...string) {
	for _, id := range ids {
		c.stop[id]()
		c.Kill(id)
	}
	for _, id := range ids {
		c.Start(id)
		c.finishOn(id)
	}
}

func (c *deletionCluster) store(keys []string, ids ...string) {
	var records []record.Record
	for _, key := range keys {
		records = append(records, c.Record(key, c.At(0), "old"))
	}
	for _, id := range ids {
		set := c.View.Load().ReplicaSet(folderSlot)
		if err := c.Nodes[id].Merge(c.T.Context(), folderSlot, set, record.Version{}, slices.Clone(records)); err != nil {
			c.T.Fatal(err)
		}
	}
}

func (c *deletionCluster) lose(which func(from, to string, req *wire.Request) bool) {
	c.loses.Store(&which)
}

func stepOf(req *wire.Request) wire.DeletionStep {
	if req.List.Deletions == nil {
		return 0
	}
	return req.List.Deletions.Step
}

// killGatewayAfterDecision loses all steps of the gateway but its announcement.
func killGatewayAfterDecision(from, _ string, req *wire.Request) bool {
	return from == gatewayHost && stepOf(req) > wire.AnnounceDeletion
}

func (c *deletionCluster) delete() *record.Deletion {
	c.T.Helper()
	d, err := c.gateway.DeleteTree(c.T.Context(), coordinator.TreeDeletion{Prefix: "f/"})
	if err != nil {
		c.T.Fatal(err)
	}
	return d
}

// among returns the options of a read that asks only these nodes, or all if there are none.
func among(ids ...string) coordinator.ReadOptions {
	if len(ids) == 0 {
		return coordinator.ReadOptions{}
	}
	return coordinator.ReadOptions{From: func(node string) bool { return slices.Contains(ids, node) }}
}

func (c *deletionCluster) wantListed(want []string, ids ...string) {
	c.T.Helper()
	var got []string
	for after := ""; ; {
		page, err := c.gateway.List(c.T.Context(), "", after, 1000, among(ids...))
		if err != nil {
			c.T.Fatal(err)
		}
		got = append(got, coordinator.Keys(page.Keys)...)
		if after = page.Next; after == "" {
			break
		}
	}
	if !slices.Equal(got, want) {
		c.T.Errorf("a list from %v has %d keys, want %d: %.100v", ids, len(got), len(want), fmt.Sprint(got))
	}
}

func (c *deletionCluster) wantValue(key, want string, ids ...string) {
	c.T.Helper()
	if rec, err := c.gateway.Get(c.T.Context(), key, among(ids...)); err != nil || string(rec.Value) != want {
		c.T.Errorf("a read of %s from %v gets %q, %v, want %q", key, ids, rec.Value, err, want)
	}
}

// wantFinished waits until the nodes must have retired the deletion, and checks that they store only so many values.
func (c *deletionCluster) wantFinished(values int, ids ...string) {
	c.T.Helper()
	time.Sleep(time.Minute)
	for _, id := range ids {
		stored := 0
		_ = c.Nodes[id].Store().List("", "", func(k store.Listed) bool {
			if !k.Deleted && !k.Version.IsZero() {
				stored++
			}
			return true
		})
		if left := c.Nodes[id].State(folderSlot).Deletions; stored != values || len(left) > 0 {
			c.T.Errorf("%s stores %d values and the deletions %+v, want %d and none", id, stored, left, values)
		}
	}
}

// history returns the lines of the folder that two nodes give.
func (c *deletionCluster) history(q asof.Query, ids ...string) (lines []asof.Line) {
	c.T.Helper()
	source := historyquery.New(nodeclient.Cluster{View: c.View.Load,
		Past: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			if !slices.Contains(ids, m.ID) {
				return nil, errors.New("is cut off")
			}
			return c.Nodes[m.ID].Past(ctx, q)
		}}, time.Minute, 0)
	q.Prefix, q.Most = "f/", 5000
	q.Slots.Add(folderSlot)
	for {
		page, next, err := source.Changes(c.T.Context(), q)
		if err != nil {
			c.T.Fatal(err)
		}
		if lines = append(lines, page...); next == nil {
			return lines
		}
		q.After = *next
	}
}

func (c *deletionCluster) valuesAt(at record.Version, ids ...string) int {
	c.T.Helper()
	return len(slices.DeleteFunc(c.history(asof.Query{From: at, To: at}, ids...), func(l asof.Line) bool { return l.Deleted }))
}

func forSmallAndLarge(t *testing.T, on []string, test func(c *deletionCluster)) {
	for _, size := range []int{3, largeFolder} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { withFolder(t, size, on, test) })
	}
}

func TestAFolderIsDeletedAtOneMoment(t *testing.T) {
	forSmallAndLarge(t, firstReplicas, func(c *deletionCluster) {
		last := c.keys[len(c.keys)-1]
		d := c.delete()
		if before, after := c.valuesAt(d.Version.Previous(), "a", "b"), c.valuesAt(d.Version, "a", "b"); before != len(c.keys) || after != 0 {
			c.T.Errorf("history has %d values before the deletion, and %d at it", before, after)
		}
		c.wantListed(nil)
		if _, err := c.gateway.PutIf(c.T.Context(), record.Record{Key: last}, record.Record.Exists); !errors.Is(err, coordinator.ErrPreconditionFailed) {
			c.T.Errorf("a write on the condition of a value gets %v", err)
		}
		if _, err := c.gateway.Put(c.T.Context(), record.Record{Key: last, Value: []byte("new")}); err != nil {
			c.T.Fatal(err)
		}
		c.wantFinished(1, firstReplicas...)
		c.wantListed([]string{last})
	})
}

// The disks take no tombstones, so each request meets a sweep that hasn't begun.
func TestNoRequestWaitsForTheTombstones(t *testing.T) {
	withFolder(t, largeFolder, firstReplicas, func(c *deletionCluster) {
		allowWrites := c.RefuseWrites(func(b store.Batch) bool { return len(b.Records) > 10 })
		d, last := c.delete(), c.keys[largeFolder-1]
		c.wantValue(last, "")
		c.wantListed(nil)
		if _, err := c.gateway.Put(c.T.Context(), record.Record{Key: last, Value: []byte("new")}); err != nil {
			c.T.Fatal(err)
		}
		c.wantListed([]string{last})
		time.Sleep(time.Minute)
		status := c.Nodes["a"].Condition().Deletions
		if status == nil || status.Standing[0] != (wire.StandingDeletion{ID: d.ID, Prefix: "f/", Keys: largeFolder}) {
			c.T.Errorf("the status of a has %+v", status)
		}
		allowWrites()
		// The nodes have yet to repeat their sweep. The later write must not have hidden the deletion of its key.
		deleted := 0
		for _, l := range c.history(asof.Query{From: d.Version.Previous(), To: asof.Never, Filter: asof.Changed}, "a", "b") {
			if l.Deleted && l.Version == d.Version {
				deleted++
			}
		}
		if deleted != largeFolder {
			c.T.Errorf("the log has %d deletions, want %d", deleted, largeFolder)
		}
		c.wantFinished(1, firstReplicas...)
	})
}

func TestTheNodesFinishADeletionWhoseGatewayHasDied(t *testing.T) {
	forSmallAndLarge(t, firstReplicas, func(c *deletionCluster) {
		c.lose(killGatewayAfterDecision)
		c.delete()
		c.restart(firstReplicas...)
		c.wantValue(c.keys[0], "")
		c.wantListed(nil)
		c.wantFinished(0, firstReplicas...)
	})
}

// The nodes have only the announcement when the request comes.
func TestEachRequestWaitsForTheVerdict(t *testing.T) {
	for name, request := range map[string]func(c *deletionCluster, d *record.Deletion){
		"a read": func(c *deletionCluster, _ *record.Deletion) { c.wantValue(c.keys[0], "") },
		"a list": func(c *deletionCluster, _ *record.Deletion) { c.wantListed(nil) },
		"a prepare": func(c *deletionCluster, _ *record.Deletion) {
			resp := c.Ask("a", &wire.Request{Op: wire.OpPrepare, Key: c.keys[0], Ballot: c.At(-time.Second)})
			if resp.Status != wire.OK || resp.Record.Exists() {
				c.T.Errorf("the prepare gets %v with %q", resp.Status, resp.Record.Value)
			}
		},
		"history": func(c *deletionCluster, d *record.Deletion) {
			if n := c.valuesAt(d.Version, "a", "b"); n != 0 {
				c.T.Errorf("history has %d values", n)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
				c.lose(killGatewayAfterDecision)
				request(c, c.delete())
			})
		})
	}
}

func TestADeletionOutlivesItsRequest(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		request, hangUp := context.WithCancel(c.T.Context())
		defer hangUp()
		c.lose(func(_, _ string, req *wire.Request) bool {
			if stepOf(req) != wire.AnnounceDeletion || request.Err() != nil {
				return false
			}
			time.AfterFunc(time.Millisecond, hangUp)
			return true
		})
		if _, err := c.gateway.DeleteTree(request, coordinator.TreeDeletion{Prefix: "f/"}); err != nil {
			c.T.Error(err)
		}
		c.wantListed(nil)
	})
}

func TestTheNodesAbortADeletionWhoseGatewayIsFrozen(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		thawed := errors.New("the gateway begins again")
		isFirstTry := true
		_, err := c.gateway.DeleteTree(c.T.Context(), coordinator.TreeDeletion{Prefix: "f/", Decide: func([]string) ([]string, error) {
			if !isFirstTry {
				return nil, thawed
			}
			isFirstTry = false
			c.wantValue(c.keys[0], "old")
			return nil, nil
		}})
		if err != thawed {
			c.T.Errorf("the deletion ends with %v", err)
		}
		c.wantListed(c.keys)
		c.wantFinished(3, firstReplicas...)
	})
}

// Only a and b have the values, and a misses the deletion. So a and c are a quorum of which no node has a tombstone to write.
func TestADeletionHoldsForANodeThatHasMissedIt(t *testing.T) {
	missesSteps := func(_, to string, req *wire.Request) bool { return to == "a" && stepOf(req) != 0 }
	neverFinishes := func(_, to string, req *wire.Request) bool {
		return missesSteps("", to, req) || (req.List.Deletions != nil && req.List.Deletions.AsStored)
	}
	for name, read := range map[string]func(c *deletionCluster, d *record.Deletion){
		"a read": func(c *deletionCluster, _ *record.Deletion) { c.wantValue(c.keys[0], "", "a", "c") },
		"a list": func(c *deletionCluster, _ *record.Deletion) { c.wantListed(nil, "a", "c") },
		"history": func(c *deletionCluster, d *record.Deletion) {
			if n := c.valuesAt(d.Version, "a", "c"); n != 0 {
				c.T.Errorf("history has %d values", n)
			}
		},
	} {
		for when, loses := range map[string]func(string, string, *wire.Request) bool{"during": neverFinishes, "after": missesSteps} {
			t.Run(name+" "+when, func(t *testing.T) {
				withFolder(t, 3, []string{"a", "b"}, func(c *deletionCluster) {
					c.lose(loses)
					d := c.delete()
					time.Sleep(time.Minute)
					read(c, d)
				})
			})
		}
	}
}

// Only a and b have the value, and a misses the deletion. So history from a and c depends on a tombstone of c.
func TestALaterWriteHidesNoDeletionFromHistory(t *testing.T) {
	for name, op := range map[string]wire.Op{"written": wire.OpWrite, "copied": wire.OpRepair} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, 1, []string{"a", "b"}, func(c *deletionCluster) {
				c.lose(func(_, to string, req *wire.Request) bool {
					return (to == "a" && stepOf(req) != 0) || (req.List.Deletions != nil && req.List.Deletions.AsStored)
				})
				d := c.delete()
				time.Sleep(time.Second)
				later := c.Record(c.keys[0], c.At(0), "new")
				for _, id := range firstReplicas {
					c.Want(id, &wire.Request{Op: op, Key: later.Key, Record: later}, wire.OK)
				}
				c.lose(nil)
				time.Sleep(time.Minute)
				if n := c.valuesAt(d.Version, "a", "c"); n != 0 {
					c.T.Error("history has the value after its deletion")
				}
			})
		})
	}
}

func TestAChangeFeedNamesTheKeysOfANodeThatHasMissedADeletion(t *testing.T) {
	withFolder(t, 3, []string{"a", "b"}, func(c *deletionCluster) {
		cursor, err := c.gateway.OpenFeeds(c.T.Context(), "", coordinator.FollowOptions{ReadOptions: among("a", "b", "c")})
		if err != nil {
			c.T.Fatal(err)
		}
		c.lose(func(_, to string, req *wire.Request) bool {
			return (to == "a" && stepOf(req) != 0) || (req.List.Deletions != nil && req.List.Deletions.AsStored)
		})
		c.delete()
		changed, _, err := c.gateway.Changes(c.T.Context(), "", cursor, coordinator.FollowOptions{ReadOptions: among("a", "c")})
		if err != nil || len(changed) != 3 || !changed[0].Deleted() {
			c.T.Errorf("the feeds name %+v, %v, want three deleted keys", changed, err)
		}
	})
}

func TestADeletionMovesWithItsSlot(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		c.lose(func(_, _ string, req *wire.Request) bool { return stepOf(req) > wire.AnnounceDeletion })
		c.delete()
		c.Move("a", "d", "e")
		c.wantValue(c.keys[0], "", "d", "e")
		c.wantListed(nil)
		c.lose(nil)
		c.wantFinished(0, "a", "d", "e")
	})
}

// The write's gateway is four seconds ahead, and prepares before the announcement.
func TestAConditionalWriteDoesNotOutliveTheValueThatItHasRead(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		ahead := c.coordinatorOn(gatewayHost, func() time.Time { return time.Now().Add(4 * time.Second) })
		var once sync.Once
		_, err := ahead.PutIf(c.T.Context(), record.Record{Key: c.keys[0], Value: []byte("new")}, func(held record.Record) bool {
			once.Do(func() { c.delete() })
			return held.Exists()
		})
		if !errors.Is(err, coordinator.ErrPreconditionFailed) {
			c.T.Errorf("the write gets %v", err)
		}
		c.wantListed(nil)
	})
}

func TestADeletionIsAboveWhatNoRecordShows(t *testing.T) {
	for name, req := range map[string]wire.Request{
		"a volatile promise": {Op: wire.OpPrepare, Key: folderKeys()[0], Volatile: true},
		"a write fence":      {Op: wire.OpFence, Slot: folderSlot},
	} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
				req.Ballot = c.At(-3 * time.Second)
				for _, id := range firstReplicas {
					c.Want(id, &req, wire.OK)
				}
				// A fence would also reject the decision, so only the nodes' reports are asked for.
				announce := commitOf(record.Deletion{ID: c.At(0), Prefix: "f/"})
				announce.List.Deletions.Step = wire.AnnounceDeletion
				if newest := c.Ask("a", announce).Report.Deletions.Newest; req.Ballot.After(newest) {
					c.T.Errorf("the deletion has to exceed %v, want %v", newest, req.Ballot)
				}
			})
		})
	}
}

func TestADeletionIsLaterThanHistoryHasBeenRead(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		c.gateway = c.coordinatorOn(gatewayHost, func() time.Time { return time.Now().Add(-500 * time.Millisecond) })
		at := record.At(time.Now())
		c.valuesAt(at, "a", "b")
		if d := c.delete(); !d.Version.After(at) {
			c.T.Errorf("the deletion has the version %v, and history was read at %v", d.Version, at)
		}
	})
}

func TestNoWriteBelowADeletionIsAccepted(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		late := c.Record(folderKeys()[3], c.At(0), "late")
		time.Sleep(time.Millisecond)
		c.delete()
		time.Sleep(time.Second)
		write := &wire.Request{Op: wire.OpWrite, Key: late.Key, Record: late, AskedFirst: true}
		c.Want("a", write, wire.Rejected)
		c.wantFinished(0, firstReplicas...)
		c.Want("b", write, wire.Rejected)
		c.restart("c")
		c.Want("c", write, wire.Rejected)
	})
}

func TestNoWriteBelowADeletionIsAcceptedInTheNextEpoch(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		late := c.Record(folderKeys()[3], c.At(0), "late")
		time.Sleep(time.Millisecond)
		c.lose(func(_, to string, req *wire.Request) bool { return to == "d" && stepOf(req) != 0 })
		c.delete()
		time.Sleep(10 * time.Second)
		c.Move("a", "b", "d")
		time.Sleep(5 * time.Second)
		c.Want("d", &wire.Request{Op: wire.OpWrite, Key: late.Key, Record: late}, wire.Rejected)
	})
}

// The store erases only values that a later record has replaced.
func TestAnErasureStoresTheTombstoneOfItsKey(t *testing.T) {
	withFolder(t, largeFolder, firstReplicas, func(c *deletionCluster) {
		defer c.RefuseWrites(func(b store.Batch) bool { return len(b.Records) > 10 })()
		d, node := c.delete(), c.Nodes["a"]
		time.Sleep(time.Second)
		if err := node.BeginErasure(c.T.Context(), c.keys[0], d.Version); err != nil {
			c.T.Fatal(err)
		}
		if rec, err := node.Stored(c.keys[0], true); err != nil || !rec.Deleted {
			c.T.Errorf("the node stores %q, %v, want a tombstone", rec.Value, err)
		}
	})
}

func TestACopyOfADeletedValueBecomesATombstone(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		stray := c.Record(folderKeys()[3], c.At(0), "stray")
		time.Sleep(time.Millisecond)
		c.delete()
		time.Sleep(time.Second)
		c.Want("a", &wire.Request{Op: wire.OpRepair, Key: stray.Key, Record: stray}, wire.OK)
		c.wantFinished(0, firstReplicas...)
	})
}

// Otherwise a node that has served many deletions would take none after a restart, and name more than a list can.
func TestEndedDeletionsDoNotStandAgainAfterARestart(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		late := c.Record(folderKeys()[3], c.At(0), "late")
		for range 5 {
			time.Sleep(time.Second)
			c.delete()
		}
		time.Sleep(time.Second)
		if _, err := c.gateway.DeleteTree(c.T.Context(), coordinator.TreeDeletion{Prefix: "other/"}); err != nil {
			c.T.Fatal(err)
		}
		time.Sleep(time.Second)
		c.restart("a")
		if ids := c.Ask("a", &wire.Request{Op: wire.OpList, Key: "f/", Limit: 1}).Report.DeletionIDs(); len(ids) > 0 {
			c.T.Errorf("a list names the deletions %v", ids)
		}
		c.Want("a", &wire.Request{Op: wire.OpWrite, Key: late.Key, Record: late}, wire.Rejected)
	})
}

// /du then reads the keys.
func TestANodeAddsUpNoDeletedKeys(t *testing.T) {
	withFolder(t, largeFolder, firstReplicas, func(c *deletionCluster) {
		query := usage.Query{First: true, Generation: c.View.Load().Generation(),
			Without: []string{c.Nodes["b"].Self(), c.Nodes["c"].Self()}}
		if sums, err := c.Nodes["a"].Usage(query); err != nil || len(sums.Folders) != 1 {
			c.T.Fatalf("before the deletion, the sums are %+v, %v", sums, err)
		}
		defer c.RefuseWrites(func(b store.Batch) bool { return len(b.Records) > 10 })()
		c.delete()
		if sums, err := c.Nodes["a"].Usage(query); err == nil && len(sums.Folders) > 0 {
			c.T.Errorf("the sums are %+v", sums.Folders)
		}
	})
}

func commitOf(d record.Deletion) *wire.Request {
	return &wire.Request{Op: wire.OpList, Key: d.Prefix, Limit: 1,
		List: wire.ListOptions{Deletions: &wire.DeletionOptions{Step: wire.CommitDeletion, Deletion: d}}}
}

// A list reads a record with a ballot from the disk, and the store takes one of an unexpected version for damaged.
func TestAListOfADeletedFolderDamagesNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicatest.New(t, repair.Options{Every: 24 * time.Hour}, "a", "b", onDisk)
		time.Sleep(10 * time.Second)
		c.Want(onDisk, &wire.Request{Op: wire.OpPrepare, Key: "key", Ballot: c.At(time.Second), Intent: true}, wire.OK)
		d := record.Deletion{ID: c.At(0), Prefix: "k", Version: c.At(0)}
		c.Want(onDisk, commitOf(d), wire.OK)
		listed := c.Ask(onDisk, &wire.Request{Op: wire.OpList, Key: "k", Limit: 10}).Report.Records
		if damaged := c.Nodes[onDisk].Data.Stats().Damaged; damaged > 0 || len(listed) != 1 || listed[0].Version != d.Version {
			t.Errorf("%d records are damaged, and the list has %+v, want the tombstone", damaged, listed)
		}
	})
}

// The repair has asked the other replicas before the deletion, and stores their value after the sweep has skipped the key.
func TestTheRepairOfDamageBringsNoDeletedValueBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicatest.New(t, repair.Options{Every: 24 * time.Hour}, "a", "b", onDisk)
		time.Sleep(10 * time.Second)
		c.Write("key7", c.At(0), "value-7.", onDisk)
		c.Write("key8", c.At(0), "value-8.", onDisk)
		c.Kill(onDisk)
		c.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		c.Start(onDisk)
		wantNoLies(c, onDisk, "key7", "value-7.") // which is how the damage is noticed
		restored := c.Record("key7", c.At(0), "value-7.")
		time.Sleep(time.Millisecond)
		c.Want(onDisk, commitOf(record.Deletion{ID: c.At(0), Prefix: "key", Version: c.At(0)}), wire.OK)
		slot := hashring.SlotOf(restored.Key)
		if err := c.Nodes[onDisk].Replace(t.Context(), slot, c.View.Load().ReplicaSet(slot), restored); err != nil {
			t.Fatal(err)
		}
		if rec, err := c.Nodes[onDisk].Stored(restored.Key, true); err != nil || !rec.Deleted {
			t.Errorf("the node stores %+v, %v, want a tombstone", rec, err)
		}
	})
}

func TestADeletionSparesNewerAndLockedKeys(t *testing.T) {
	forSmallAndLarge(t, firstReplicas, func(c *deletionCluster) {
		ctx := c.T.Context()
		_, _, err := c.gateway.ChangeWithIntent(ctx, c.keys[0], coordinator.Intent{Locking: true},
			func(record.Record) (*record.Record, error) {
				return &record.Record{Lock: &record.Lock{Session: "s"}}, nil
			})
		if err != nil {
			c.T.Fatal(err)
		}
		planned := record.At(time.Now())
		time.Sleep(time.Millisecond)
		if _, err := c.gateway.Put(ctx, record.Record{Key: c.keys[1]}); err != nil {
			c.T.Fatal(err)
		}
		if err := c.gateway.Settle(ctx, c.keys[2], record.At(time.Now())); err != nil { // the value is only stored again
			c.T.Fatal(err)
		}
		d, err := c.gateway.DeleteTree(ctx, coordinator.TreeDeletion{Prefix: "f/", NameAfter: planned, NameLocked: true,
			Decide: func(named []string) ([]string, error) { return named, nil }})
		if err != nil || !slices.Equal(d.Spared, c.keys[:2]) {
			c.T.Fatalf("the deletion is %+v, %v, want it to spare %q", d, err, c.keys[:2])
		}
		c.wantListed(c.keys[:2])
		c.wantFinished(2, firstReplicas...)
	})
}

func TestAKeyInTheFutureDatesOnlyTheDeletionOfItsOwnFolder(t *testing.T) {
	withFolder(t, 3, firstReplicas, func(c *deletionCluster) {
		future := record.At(time.Now().Add(24 * time.Hour))
		ahead := c.Record("k", record.Version{HLC: future.HLC, Writer: 1}, "ahead")
		for _, id := range firstReplicas {
			c.Want(id, &wire.Request{Op: wire.OpRepair, Key: ahead.Key, Record: ahead}, wire.OK)
		}
		if d := c.delete(); d.Version.Time().After(time.Now()) {
			c.T.Errorf("the deletion of another folder is dated %v", d.Version.Time())
		}
		if _, err := c.gateway.DeleteTree(c.T.Context(), coordinator.TreeDeletion{Prefix: "k"}); err != nil {
			c.T.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.wantListed(nil)
		for _, key := range []string{c.keys[0], "k"} {
			v, err := c.gateway.Put(c.T.Context(), record.Record{Key: key, Value: []byte("new")})
			if err != nil || v.Time().After(time.Now()) != strings.HasPrefix(key, "k") {
				c.T.Errorf("a later write of %s is dated %v, %v", key, v.Time(), err)
			}
			c.wantValue(key, "new")
		}
	})
}
