package replica_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

// StopOf stops two folders: stopped/ for its growth, and full/ as if all memory were used.
func (s *troubledStore) StopOf(key string) *store.Stop {
	switch {
	case strings.HasPrefix(key, "stopped/"):
		return &store.Stop{Folder: "stopped/", Spared: key == "stopped/spared"}
	case strings.HasPrefix(key, "full/"):
		return &store.Stop{All: true}
	}
	return s.Store.StopOf(key)
}

func (f *fixture) batchOf(op wire.Op, ballot record.Version, keys ...string) *wire.Request {
	req := &wire.Request{Op: op}
	for _, key := range keys {
		req.Proposals = append(req.Proposals, wire.Proposal{ReplicaSet: f.replicas(key),
			Record: record.Record{Key: key, Version: ballot, Value: []byte("imported")}})
	}
	return req
}

func TestABatchIsJudgedKeyByKey(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "existing", ver(1), "old"), wire.OK)
		for key, lock := range map[string]*record.Lock{"deleted": nil, "delayed": {Until: 1 << 60}} {
			req := f.request(wire.OpAccept, key, ver(2), "")
			req.Record.Deleted, req.Record.Lock = true, lock
			f.want(req, wire.OK)
		}
		prepare := func(key string, ballot record.Version, want wire.Status) {
			t.Helper()
			f.want(&wire.Request{Op: wire.OpPrepare, ReplicaSet: f.replicas(key), Key: key, Ballot: ballot}, want)
		}
		prepare("promised", ver(9), wire.OK)

		keys := []string{"new", "deleted", "existing", "delayed", "promised"}
		want := []wire.Vote{{Granted: true}, {Granted: true, Tombstone: lineage.Parent{Version: ver(2), Derived: true}},
			{}, {}, {}}
		if got := f.want(f.batchOf(wire.OpPrepareBatch, ver(5), keys...), wire.OK).Votes; !slices.Equal(got, want) {
			t.Errorf("the votes on %v are %v, want %v", keys, got, want)
		}
		prepare("new", ver(4), wire.Rejected)
		prepare("existing", ver(4), wire.OK)

		prepare("deleted", ver(6), wire.OK)
		got := f.want(f.batchOf(wire.OpAcceptBatch, ver(5), "new", "deleted"), wire.OK).Votes
		if !slices.Equal(got, []wire.Vote{{Granted: true}, {}}) {
			t.Errorf("the votes on the accepts are %v, want only the first granted", got)
		}
		f.wantRead("new", "imported")
	})
}

func TestABatchGetsNoPromiseWithoutFreeSpace(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for _, isBulk := range []bool{false, true} {
			req := f.batchOf(wire.OpPrepareBatch, ver(5), "other/k", "stopped/k", "full/k")
			req.Bulk = isBulk
			resp := f.want(req, wire.OK)
			if !slices.Equal(resp.Votes, []wire.Vote{{Granted: true}, {Granted: isBulk}, {}}) || resp.Stop == nil {
				t.Errorf("bulk: %v, the votes are %v, with the stop %v", isBulk, resp.Votes, resp.Stop)
			}
		}
		spared := f.want(f.batchOf(wire.OpPrepareBatch, ver(5), "stopped/spared"), wire.OK)
		if !spared.Votes[0].Granted || spared.Stop != nil {
			t.Errorf("for a key that the stop spares, the response is %+v", spared)
		}
		f.store.full.Store(true)
		if resp := f.want(f.batchOf(wire.OpPrepareBatch, ver(5), "k"), wire.OK); resp.Votes[0].Granted || !resp.DiskFull {
			t.Errorf("a full disk responds with %+v", resp)
		}
	})
}

func TestABatchSeesTheWritesOfItsOwnCommit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.store.gate = make(chan struct{})
		f.send(f.request(wire.OpWrite, "earlier", ver(1), "holds up the committer"))
		synctest.Wait()
		f.send(f.request(wire.OpWrite, "k", ver(2), "client's"))
		votes := f.send(f.batchOf(wire.OpPrepareBatch, ver(5), "k", "new"))
		synctest.Wait()
		close(f.store.gate)
		if got := (<-votes).Votes; !slices.Equal(got, []wire.Vote{{}, {Granted: true}}) {
			t.Errorf("the votes are %v, want only the second granted", got)
		}
		f.wantRead("k", "client's")
	})
}

// batchIf returns the prepares of keys that must meet a precondition.
func (f *fixture) batchIf(cond wire.Precondition, ballot record.Version, keys ...string) *wire.Request {
	req := f.batchOf(wire.OpPrepareBatchIf, ballot, keys...)
	for i := range req.Proposals {
		req.Proposals[i].If = cond
	}
	return req
}

func TestABatchIsPromisedOnlyOverTheExpectedValue(t *testing.T) {
	granted := wire.Vote{Granted: true, Value: lineage.Parent{Version: ver(2)}}
	grantedOverCopy := wire.Vote{Granted: true, Value: lineage.Parent{Version: ver(3)}}
	unchanged := wire.Precondition{}.Digest(&record.Record{Value: []byte("same")})
	for name, tt := range map[string]struct {
		held record.Record
		want wire.Vote
	}{
		"expected":          {record.Record{Version: ver(2)}, granted},
		"stopped/expected":  {record.Record{Version: ver(2)}, granted},
		"released":          {record.Record{Version: ver(2), Lock: &record.Lock{Index: 1}}, granted},
		"stored again":      {record.Record{Version: ver(3), Origin: ver(2)}, grantedOverCopy},
		"older":             {record.Record{Version: ver(1)}, wire.Vote{Behind: true}},
		"newer":             {held: record.Record{Version: ver(3)}},
		"deleted":           {held: record.Record{Version: ver(2), Deleted: true}},
		"collided":          {held: record.Record{Version: ver(2)}.MarkCollided()},
		"locked":            {held: record.Record{Version: ver(2), Lock: &record.Lock{Session: "s"}}},
		"delayed":           {held: record.Record{Version: ver(2), Lock: &record.Lock{Until: 1 << 60}}},
		"pending":           {held: record.Record{Version: ver(3), Origin: ver(2)}.WithPending(ver(4))},
		"large":             {held: record.Record{Version: ver(2), Value: make([]byte, 16<<10+1)}},
		"has the new value": {held: record.Record{Version: ver(2), Value: []byte("same")}},
	} {
		bubble(t, func(t *testing.T) {
			st := newStore()
			tt.held.Key = name
			if err := st.Apply(store.Batch{Records: []record.Record{tt.held}}); err != nil {
				t.Fatal(err)
			}
			f := start(t, st, true)
			got := f.want(f.batchIf(wire.Precondition{Expected: ver(2), Unless: unchanged}, ver(5), name), wire.OK).Votes[0]
			stored, _, _ := st.Get(name)
			if got != tt.want || (stored.Ballot == ver(5)) != got.Granted {
				t.Errorf("%s: the vote is %+v, want %+v, and the ballot is %v", name, got, tt.want, stored.Ballot)
			}
		})
	}
}

// Such a replica couldn't accept the record either, so the key is better off with a write of its own.
func TestAReplicaThatIsCopyingASlotDeniesABatch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), false)
		if got := f.want(f.batchIf(wire.Precondition{Expected: ver(2)}, ver(5), "k"), wire.OK).Votes[0]; got != (wire.Vote{}) {
			t.Errorf("the vote is %+v", got)
		}
	})
}

func TestTheAcceptOfABatchIsStoredAsAClientsValueWithItsParent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		parent := lineage.Parent{Version: record.At(time.Now().Add(time.Hour))} // it excuses a ballot that is as far ahead
		ballot := record.At(time.Now().Add(time.Hour + time.Millisecond))
		req := f.batchOf(wire.OpAcceptBatch, ballot, "k")
		req.Proposals[0].Parent = parent
		if !f.want(req, wire.OK).Votes[0].Granted {
			t.Fatal("the accept isn't granted")
		}
		if got := f.store.applies[len(f.store.applies)-1]; got.Purpose != store.ForValues || got.Sources["k"] != store.FromClient {
			t.Errorf("the record is stored with the purpose %v and the source %v", got.Purpose, got.Sources["k"])
		}
		links := f.want(f.toKey(wire.OpTrace, "k", ver(1)), wire.OK).Report.Lineage.Links
		if len(links) != 1 || links[0].Parent == nil || *links[0].Parent != parent {
			t.Errorf("the lineage is %+v, want one link to %v", links, parent)
		}
	})
}
