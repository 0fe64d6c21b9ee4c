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
	for _, op := range []wire.Op{wire.OpPrepareBatch, wire.OpAcceptBatch} {
		for _, lacksNoWait := range []bool{false, true} {
			bubble(t, func(t *testing.T) {
				var keys []string
				var recs []record.Record
				for i := range 16 {
					keys = append(keys, fmt.Sprint("k", i))
					recs = append(recs, record.Record{Key: keys[i], Version: ver(1), Ballot: ver(3)})
				}
				f := startUncached(t, &seekingDisk{lacksNoWait: lacksNoWait}, replica.Options{}, recs...)
				req := f.batchOf(op, ver(5), keys...)
				began, response := time.Now(), f.send(req)
				synctest.Wait()
				f.want(f.request(wire.OpWrite, "other", ver(5), "v"), wire.OK)
				if waited := time.Since(began); waited > 0 {
					t.Errorf("operation %v: another write has waited for %v", op, waited)
				}
				parts := (<-response).Parts
				isDenied := func(part wire.Response) bool { return part.Status != wire.OK }
				took := time.Since(began)
				if len(parts) != len(keys) || slices.ContainsFunc(parts, isDenied) || took != 2*seekTime {
					t.Errorf("operation %v: the responses are %+v after %v", op, parts, took)
				}
			})
		}
	}
}

func TestABatchReadsNoValueThatItDoesNotSend(t *testing.T) {
	bubble(t, func(t *testing.T) {
		large := record.Record{Key: "large", Version: ver(1), Value: make([]byte, wire.MaxPartBytes)}
		f := startUncached(t, new(seekingDisk), replica.Options{}, large)
		began := time.Now()
		req := f.batchOf(wire.OpPrepareBatch, ver(5), "cold", "large")
		req.Parts[0].Volatile, req.Parts[0].HeadOnly = true, true
		f.wantParts(req, wire.OK, wire.Large)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the batch has waited for %v", waited)
		}
	})
}

func TestABatchIsNotGrantedOverARecordThatIsEvictedAgain(t *testing.T) {
	bubble(t, func(t *testing.T) {
		d := new(seekingDisk)
		f := startUncached(t, d, replica.Options{})
		d.slow.Store(false) // reads no longer fill the cache
		f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(5), "cold", "hot"), wire.NotReady, wire.OK)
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
		old := record.Record{Key: "k", Version: ver(1), Value: []byte(strings.Repeat("v", 200<<10))}
		f := startUncached(t, new(seekingDisk), replica.Options{}, old)
		f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(2), "k"), wire.OK) // fills the cache
		f.store.batchBytes, f.store.gate = 100<<10, make(chan struct{})
		f.send(f.request(wire.OpWrite, "earlier", ver(5), "holds up the committer"))
		synctest.Wait()
		f.send(f.batchOf(wire.OpPrepareBatch, ver(5), "k"))
		later := f.send(f.request(wire.OpWrite, "later", ver(5), "v"))
		close(f.store.gate)
		<-later
		if n := len(f.store.applies[len(f.store.applies)-1].Records); n != 1 {
			t.Errorf("the write behind a full batch is committed with %d records", n)
		}
	})
}
