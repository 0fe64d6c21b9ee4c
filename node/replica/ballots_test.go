package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"ringkv/hashring"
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

// batchOf returns the prepares or the accepts of keys under one ballot.
func (f *fixture) batchOf(op wire.Op, ballot record.Version, keys ...string) *wire.Request {
	req := &wire.Request{Op: op}
	for _, key := range keys {
		if op == wire.OpAcceptBatch {
			req.Parts = append(req.Parts, f.request(wire.OpAccept, key, ballot, "imported"))
		} else {
			req.Parts = append(req.Parts, f.toKey(wire.OpPrepare, key, ballot))
		}
	}
	return req
}

// wantParts sends a batch, and checks the status of each part.
func (f *fixture) wantParts(req *wire.Request, want ...wire.Status) []wire.Response {
	f.t.Helper()
	parts := f.want(req, wire.OK).Parts
	if !slices.EqualFunc(parts, want, func(part wire.Response, status wire.Status) bool { return part.Status == status }) {
		f.t.Fatalf("the responses to the parts are %.1000s, want %v", fmt.Sprintf("%+v", parts), want)
	}
	return parts
}

func TestABatchIsJudgedKeyByKey(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "existing", ver(1), "old"), wire.OK)
		f.want(f.toKey(wire.OpPrepare, "promised", ver(9)), wire.OK)

		parts := f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(5), "new", "existing", "promised"), wire.OK, wire.OK, wire.Rejected)
		if parts[0].Record.Exists() || string(parts[1].Record.Value) != "old" {
			t.Errorf("the responses are %+v", parts)
		}
		f.want(f.toKey(wire.OpPrepare, "new", ver(4)), wire.Rejected)

		f.want(f.toKey(wire.OpPrepare, "existing", ver(6)), wire.OK)
		f.wantParts(f.batchOf(wire.OpAcceptBatch, ver(5), "new", "existing"), wire.OK, wire.Rejected)
		f.wantRead("new", "imported")
		f.want(f.batchOf(wire.OpPrepareBatch, record.Version{}, "k"), wire.BadRequest)
	})
}

func TestABatchReportsStopsAndAFullDisk(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		parts := f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(5), "other/k", "stopped/k"), wire.OK, wire.OK)
		if parts[0].Stop != nil || parts[1].Stop == nil {
			t.Errorf("the responses are %+v", parts)
		}
		f.store.full.Store(true)
		if resp := f.want(f.batchOf(wire.OpPrepareBatch, ver(5), "k"), wire.OK); resp.Parts[0].Status != wire.Full || !resp.DiskFull {
			t.Errorf("a full disk responds with %+v", resp)
		}
	})
}

func TestThePartsOfATransactionRespectTheCeilings(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.InheritCeiling(hashring.SlotOf("k"), ver(9))
		accepts := f.batchOf(wire.OpAcceptBatch, ver(5), "k")
		accepts.Parts[0].Record = accepts.Parts[0].Record.WithPending(ver(6))
		f.wantParts(accepts, wire.Rejected)
	})
}

func TestABatchSeesTheWritesOfItsOwnCommit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.store.gate = make(chan struct{})
		f.send(f.request(wire.OpWrite, "earlier", ver(1), "holds up the committer"))
		synctest.Wait()
		f.send(f.request(wire.OpWrite, "k", ver(2), "client's"))
		f.send(f.request(wire.OpWrite, "large", ver(2), strings.Repeat("v", wire.MaxPartBytes)))
		response := f.send(f.batchOf(wire.OpPrepareBatch, ver(5), "k", "large"))
		synctest.Wait()
		close(f.store.gate)
		if got := (<-response).Parts; got[0].Record.Version != ver(2) || got[1].Status != wire.Large {
			t.Errorf("the first key has %+v, and the second the status %v", got[0], got[1].Status)
		}
	})
}

// Such a replica couldn't accept the record either, so the key is better off with a write of its own.
func TestAReplicaThatIsCopyingASlotDeniesABatch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), false)
		f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(5), "k"), wire.NotReady)
	})
}

func TestTheAcceptOfABatchIsStoredAsAClientsValueWithItsParent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		parent := lineage.Parent{Version: ver(2)}
		req := f.batchOf(wire.OpAcceptBatch, ver(5), "k")
		req.Parts[0].Parent = &parent
		f.wantParts(req, wire.OK)
		if got := f.store.applies[len(f.store.applies)-1]; got.Purpose != store.ForValues || got.Sources["k"] != store.FromClient {
			t.Errorf("the record is stored with the purpose %v and the source %v", got.Purpose, got.Sources["k"])
		}
		links := f.want(f.toKey(wire.OpTrace, "k", ver(1)), wire.OK).Report.Lineage.Links
		if len(links) != 1 || links[0].Parent == nil || *links[0].Parent != parent {
			t.Errorf("the lineage is %+v, want one link to %v", links, parent)
		}
	})
}
