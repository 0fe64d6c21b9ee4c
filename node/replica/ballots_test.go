package replica_test

import (
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/node/store"
)

// StopOf stops two folders: stopped/ for its growth, and full/ as if all memory were used.
func (s *troubledStore) StopOf(key string) *store.Stop {
	switch {
	case strings.HasPrefix(key, "stopped/"):
		return &store.Stop{Folder: "stopped/"}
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
		f.store.full.Store(true)
		if resp := f.want(f.batchOf(wire.OpPrepareBatch, ver(5), "k"), wire.OK); resp.Votes[0].Granted || !resp.DiskFull {
			t.Errorf("a full disk responds with %+v", resp)
		}
	})
}
