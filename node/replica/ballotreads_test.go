package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
)

func TestABatchReadsTheDiskInParallelAndOutsideTheCommitter(t *testing.T) {
	for _, op := range []wire.Op{wire.OpPrepareBatch, wire.OpPrepareBatchIf, wire.OpAcceptBatch} {
		for _, lacksNoWait := range []bool{false, true} {
			bubble(t, func(t *testing.T) {
				var keys []string
				var recs []record.Record
				for i := range 16 {
					keys = append(keys, fmt.Sprint("k", i))
					recs = append(recs,
						record.Record{Key: keys[i], Version: ver(1), Ballot: ver(3), Deleted: op == wire.OpPrepareBatch})
				}
				f := startUncached(t, &seekingDisk{lacksNoWait: lacksNoWait}, replica.Options{}, recs...)
				req := f.batchOf(op, ver(5), keys...)
				if op == wire.OpPrepareBatchIf {
					req = f.batchIf(wire.Precondition{Expected: ver(1)}, ver(5), keys...)
				}
				began, response := time.Now(), f.send(req)
				synctest.Wait()
				f.want(f.request(wire.OpWrite, "other", ver(5), "v"), wire.OK)
				if waited := time.Since(began); waited > 0 {
					t.Errorf("operation %v: another write has waited for %v", op, waited)
				}
				votes := (<-response).Votes
				isDenied := func(v wire.Vote) bool { return !v.Granted }
				took := time.Since(began)
				if len(votes) != len(keys) || slices.ContainsFunc(votes, isDenied) || took != 2*seekTime {
					t.Errorf("operation %v: the votes are %+v after %v", op, votes, took)
				}
			})
		}
	}
}

func TestABatchReadsNoRecordThatItCantReplace(t *testing.T) {
	bubble(t, func(t *testing.T) {
		large := record.Record{Key: "large", Version: ver(1), Value: make([]byte, 200<<10)}
		f := startUncached(t, new(seekingDisk), replica.Options{}, large)
		began := time.Now()
		for _, req := range []*wire.Request{
			f.batchOf(wire.OpPrepareBatch, ver(5), "cold"), f.batchIf(wire.Precondition{Expected: ver(1)}, ver(5), "large"),
		} {
			if vote := f.want(req, wire.OK).Votes[0]; vote.Granted || time.Since(began) > 0 {
				t.Errorf("operation %v: the vote is %+v after %v", req.Op, vote, time.Since(began))
			}
		}
	})
}

func TestABatchIsNotGrantedOverARecordThatIsEvictedAgain(t *testing.T) {
	bubble(t, func(t *testing.T) {
		d := new(seekingDisk)
		f := startUncached(t, d, replica.Options{})
		d.slow.Store(false) // reads no longer fill the cache
		votes := f.want(f.batchIf(wire.Precondition{Expected: ver(1)}, ver(5), "cold", "hot"), wire.OK).Votes
		if votes[0].Granted || !votes[1].Granted {
			t.Errorf("the votes are %+v, want only the second granted", votes)
		}
	})
}

// The key's record is evicted while the commit is under way.
func TestAnAcceptOfAFailedCommitIsNotReportedAsDenied(t *testing.T) {
	bubble(t, func(t *testing.T) {
		d := new(seekingDisk)
		f := startUncached(t, d, replica.Options{})
		f.store.gate, f.store.fail = make(chan struct{}), syscall.EIO
		response := f.send(f.batchOf(wire.OpAcceptBatch, ver(5), "marked"))
		time.Sleep(2 * seekTime) // fake time
		d.cached.Clear()
		close(f.store.gate)
		if resp := <-response; resp.Status != wire.Failed {
			t.Errorf("the response is %+v", resp)
		}
	})
}

func TestTheOldValuesOfABatchCountTowardsTheSizeOfACommit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var keys []string
		var recs []record.Record
		for i := range 256 {
			keys = append(keys, fmt.Sprint("k", i))
			recs = append(recs, record.Record{Key: keys[i], Version: ver(1), Value: []byte(strings.Repeat("v", 16<<10))})
		}
		f := startUncached(t, new(seekingDisk), replica.Options{}, recs...)
		f.want(f.batchIf(wire.Precondition{Expected: ver(2)}, ver(5), keys...), wire.OK) // fills the cache
		f.store.gate = make(chan struct{})
		f.send(f.request(wire.OpWrite, "earlier", ver(5), "holds up the committer"))
		synctest.Wait()
		f.send(f.batchIf(wire.Precondition{Expected: ver(1)}, ver(5), keys...))
		later := f.send(f.request(wire.OpWrite, "later", ver(5), "v"))
		close(f.store.gate)
		<-later
		if n := len(f.store.applies[len(f.store.applies)-1].Records); n != 1 {
			t.Errorf("the write behind a full batch is committed with %d records", n)
		}
	})
}
