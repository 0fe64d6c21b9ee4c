package mover

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"sync"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file writes keys to the new store, in a way that lets a later mover make the writes in flight fail (fence.go).

const (
	concurrentWrites = 128 // writes to ringkv that are in flight together, so that they share fsyncs
	concurrentTxns   = 4   // transactions in Consul that are in flight together
	// The sizes of writeInBatches are those of a restore. Larger batches would delay the clients' writes.
	minBatchedKeys    = 16
	maxBatchedKeys    = 128
	maxBatchedBytes   = 128 << 10
	concurrentBatches = 2
	// MaxTxnBytes keeps the body of a transaction below 512 KB, the default of Consul's txn_max_req_len.
	MaxTxnBytes = 500 << 10
	// MaxConsulValue is the default of Consul's kv_max_value_size.
	MaxConsulValue = 512 << 10
)

// write is the writeFunc of a move. It runs beside the pass, so of the mover's fields it changes only those of the mover key.
func (m *mover) write(ctx context.Context, batch []record.Record) (newest record.Version, _ error) {
	if m.isRelease() {
		if err := m.writeToConsul(ctx, batch); err != nil || m.tracker == nil {
			return newest, err
		}
		// No later pass looks at these keys again. So the mover key gets a new index, and the move fails if Consul is
		// restored to a snapshot that lacks them.
		return newest, m.writeNote(ctx, nil)
	}
	return m.writeToRingkv(ctx, batch)
}

// writeToRingkv first records the batch's keys in Consul, and then writes each key to ringkv by a ballot. Between a
// ballot's prepare and its accept, it checks that no other mover has taken over. So a later mover finds in Consul all
// keys with a write in flight, and can make those writes fail by ballots of its own.
func (m *mover) writeToRingkv(ctx context.Context, batch []record.Record) (newest record.Version, _ error) {
	if err := m.writeNote(ctx, keysOf(batch)); err != nil {
		return newest, err
	}
	batch, newest, err := m.writeInBatches(ctx, batch)
	if err != nil {
		return newest, err
	}
	versions := make([]record.Version, len(batch))
	writes, running := errgroup.WithContext(ctx)
	writes.SetLimit(concurrentWrites)
	for i, rec := range batch {
		writes.Go(func() error {
			var refused error
			after, err := m.copyKey(running, rec.Key, func(held record.Record) *record.Record {
				if refused = cmp.Or(refused, m.checkReplaced(held, rec), m.confirm(running)); refused != nil {
					return nil
				}
				next := rec
				if next.Lock == nil && held.Lock != nil {
					next.Lock = new(record.Lock) // clear the lock: a write with a nil Lock would keep the old copy's lock
				}
				return &next
			})
			versions[i] = after.Version
			return cmp.Or(err, refused)
		})
	}
	err = writes.Wait()
	for _, version := range versions {
		newest = record.Later(newest, version)
	}
	return newest, err
}

func keysOf(recs []record.Record) []string {
	keys := make([]string, len(recs))
	for i := range recs {
		keys[i] = recs[i].Key
	}
	return keys
}

// writeInBatches writes the small records that have no lock, with two messages to each node for many of them. It returns the
// records that need a write of their own, and its newest ballot.
func (m *mover) writeInBatches(ctx context.Context, recs []record.Record) (rest []record.Record, newest record.Version, _ error) {
	var small []record.Record
	for _, rec := range recs {
		if len(recs) >= minBatchedKeys && len(rec.Value) <= coordinator.MaxBatchedValue && rec.Lock == nil {
			small = append(small, rec)
		} else {
			rest = append(rest, rec)
		}
	}
	var mu sync.Mutex // guards rest and newest
	batches, ctx := errgroup.WithContext(coordinator.WithBulk(record.AsCopy(ctx)))
	batches.SetLimit(concurrentBatches)
	for len(small) > 0 {
		some := small[:batchLength(small)]
		small = small[len(some):]
		batches.Go(func() error {
			left, ballot, err := m.changeBatch(ctx, some)
			mu.Lock()
			defer mu.Unlock()
			rest = append(rest, left...)
			newest = record.Later(newest, ballot)
			return err
		})
	}
	err := batches.Wait()
	return rest, newest, err
}

// changeBatch writes records by one batch of the coordinator, with the checks of a single write. It returns those that it
// may not have written, and its newest ballot.
func (m *mover) changeBatch(ctx context.Context, recs []record.Record) (left []record.Record, newest record.Version, refused error) {
	results := m.Store.ChangeBatch(ctx, coordinator.Batch{Keys: keysOf(recs),
		Decide: func(i int, held record.Record) *record.Record {
			refused = cmp.Or(refused, m.checkReplaced(held, recs[i]))
			if refused != nil {
				return nil
			}
			return &recs[i]
		},
		MayAccept: func(ballot record.Version) bool {
			newest = ballot
			refused = cmp.Or(refused, m.confirm(ctx))
			return refused == nil
		}})
	for i, result := range results {
		if result.Err != nil { // a new ballot also supersedes one whose outcome is unknown
			left = append(left, recs[i])
		}
	}
	return left, newest, refused
}

// batchLength returns how many of the first records go into one batch.
func batchLength(recs []record.Record) (n int) {
	for size := 0; n < min(len(recs), maxBatchedKeys) && size < maxBatchedBytes; n++ {
		size += len(recs[n].Key) + len(recs[n].Value)
	}
	return n
}

// writeToConsul splits a batch into transactions that are within Consul's limits, and runs them. Each transaction fails
// if another mover has taken over.
func (m *mover) writeToConsul(ctx context.Context, batch []record.Record) error {
	txns, ctx := errgroup.WithContext(ctx)
	txns.SetLimit(concurrentTxns)
	var next []record.Record
	ops, size := 0, 0
	flush := func() {
		if some := next; len(some) > 0 {
			txns.Go(func() error { return m.writeTxn(ctx, some) })
		}
		next, ops, size = nil, 0, 0
	}
	for _, rec := range batch {
		more, encoded := len(opsFor(rec)), encodedSize(rec)
		if encoded > MaxTxnBytes {
			txns.Go(func() error { return m.writeLarge(ctx, rec) })
			continue
		}
		if ops+more >= consulapi.MaxTxnOps || size+encoded > MaxTxnBytes {
			flush()
		}
		next, ops, size = append(next, rec), ops+more, size+encoded
	}
	flush()
	return txns.Wait()
}

// writeTxn writes records to Consul in one transaction, or in several if Consul's txn_max_req_len is below its default.
func (m *mover) writeTxn(ctx context.Context, some []record.Record) error {
	var ops []*consul.KVTxnOp
	for _, rec := range some {
		ops = append(ops, opsFor(rec)...)
	}
	_, err := m.fencedTxn(ctx, ops...)
	switch half := len(some) / 2; {
	case err == nil || httpapi.ProblemOf(err).Status != http.StatusRequestEntityTooLarge:
	case half > 0:
		if err = m.writeTxn(ctx, some[:half]); err == nil {
			err = m.writeTxn(ctx, some[half:])
		}
	default:
		err = refuseKey("the value of %s is too large for Consul: make it smaller, or raise limits.txn_max_req_len and "+
			"limits.kv_max_value_size", some[0].Key)
	}
	return err
}

// encodedSize returns an upper bound of the bytes that rec takes in a transaction. In JSON, one byte of a key can take six.
func encodedSize(rec record.Record) int {
	return len(opsFor(rec))*(192+6*len(rec.Key)) + base64.StdEncoding.EncodedLen(len(rec.Value))
}

// opsFor returns the operations of a Consul transaction that write rec. If rec has a Lock, the key must end up with
// exactly rec's holder in Consul, which may be none. Setting the value would keep Consul's old holder, so the key is
// then deleted first.
func opsFor(rec record.Record) []*consul.KVTxnOp {
	remove := &consul.KVTxnOp{Verb: consul.KVDelete, Key: rec.Key}
	write := &consul.KVTxnOp{Verb: consul.KVSet, Key: rec.Key, Value: rec.Value, Flags: rec.Flags}
	switch {
	case rec.Deleted:
		return []*consul.KVTxnOp{remove}
	case rec.Lock == nil:
		return []*consul.KVTxnOp{write}
	case rec.Holder() != "":
		// Delete the key, and then lock, unlock and lock it in the same transaction. The key is thus created with a
		// LockIndex of 2, by which ownership.IsMoversLock tells a mover's write from a client's.
		write.Verb, write.Session = consul.KVLock, rec.Holder()
		return []*consul.KVTxnOp{remove,
			{Verb: consul.KVLock, Key: rec.Key, Session: write.Session},
			{Verb: consul.KVUnlock, Key: rec.Key, Session: write.Session}, write}
	}
	return []*consul.KVTxnOp{remove, write}
}

// writeLarge writes a value to Consul that is too large for a transaction. Only a transaction can check that no other
// mover has taken over. So a transaction writes a placeholder, and a PUT replaces that by compare-and-set. A later
// mover overwrites the placeholder, which makes a delayed PUT fail. The PUT keeps the placeholder's lock holder.
func (m *mover) writeLarge(ctx context.Context, rec record.Record) error {
	index, err := m.fencedTxn(ctx, opsFor(record.Record{Key: rec.Key, Lock: rec.Lock,
		Value: []byte("ringkv release is copying this value: " + m.ID)})...)
	if err != nil {
		return err
	}
	query := url.Values{"cas": {strconv.FormatUint(index, 10)}, "flags": {strconv.FormatUint(rec.Flags, 10)}}
	resp, err := m.agent.Send(ctx, http.MethodPut, consulapi.KeyURL(rec.Key), query, rec.Value)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return refuseKey("the value of %s can't be written: %v", rec.Key, consulapi.ErrorOf(resp))
	}
	var stored bool
	if err := json.NewDecoder(io.LimitReader(resp.Body, 16)).Decode(&stored); err != nil || stored {
		return consulapi.Unreadable(err)
	}
	return refuseKey("somebody else writes %s in Consul: stop that program, and start again", rec.Key)
}

// checkWritable refuses a change whose key Consul doesn't take. A record that is too large for a transaction needs a
// PUT, so its key must be valid in a URL path, even if Consul's optional validation of keys is on.
func (m *mover) checkWritable(ctx context.Context, rec record.Record) error {
	if encodedSize(rec) > MaxTxnBytes && keyname.CheckConsul(rec.Key) != nil {
		return refuseKey("Consul takes the name %s only in a transaction, and its value is too large for one: "+
			"rename it, or make it smaller", rec.Key)
	} else if m.takesAllNames || !keyname.TxnMayRefuse(rec.Key) {
		return nil
	}
	_, err := m.agent.Txn(ctx, &consul.KVTxnOp{Verb: consul.KVCheckNotExists, Key: rec.Key})
	switch _, rolledBack := errors.AsType[*consulapi.Rollback](err); {
	case err == nil || rolledBack:
		m.takesAllNames = true
		return nil
	case !consulapi.RefusesName(err):
		return err
	case rec.Deleted:
		return refuseKey("Consul has an old copy of %s, and refuses that name in a transaction: delete that copy by "+
			"consul kv delete -http-addr=%s, and never through a gateway. That needs disable_kv_key_validation, or "+
			"-recurse with a prefix that only old copies have", rec.Key, cmp.Or(m.ConsulAddress, "CONSUL_AGENT"))
	}
	return refuseKey("Consul refuses the name %s: rename the key with ringkv mv, or delete it", rec.Key)
}

// fitsConsul reports whether Consul accepts a value of size bytes. Consul shows its limit only to its own
// administrators, so fitsConsul tests the limit: it sends a value of that size by a compare-and-set that can't
// succeed, and sees whether Consul rejects the request as too large.
func (m *mover) fitsConsul(ctx context.Context, size int) (bool, error) {
	if size <= max(MaxConsulValue, m.largestValue) {
		return true, nil
	}
	never := url.Values{"cas": {strconv.FormatUint(math.MaxUint64, 10)}}
	resp, err := m.agent.Send(ctx, http.MethodPut, consulapi.KeyURL(m.MoverKey), never, make([]byte, size))
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		m.largestValue = size
		return true, nil
	case http.StatusRequestEntityTooLarge:
		return false, nil
	}
	return false, m.moverKeyError(consulapi.ErrorOf(resp))
}

// checkACLs refuses an adoption without a token if Consul has ACLs, because Consul doesn't tell an anonymous client
// that it has left keys out of a list. With ACLs and a token, it records in m.unprotected which clients ringkv admits
// without a token.
func (m *mover) checkACLs(ctx context.Context) error {
	resp, err := m.agent.Send(ctx, http.MethodGet, url.URL{Path: "/v1/acl/token/self"}, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusUnauthorized: // Consul's answer while ACLs are off
		return nil
	case resp.StatusCode >= http.StatusInternalServerError:
		return consulapi.ErrorOf(resp)
	case !m.agent.IsAnonymous():
		if m.unprotected, err = consulapi.Call(ctx, m.agent, m.Trusted); err != nil {
			return httpapi.NotReadyf("%v", err)
		}
		return nil
	}
	return httpapi.Forbidden.WithDetail("Consul has ACLs, and wouldn't say which keys it hides from a " +
		"client without a token: set CONSUL_HTTP_TOKEN to an operator's token")
}
