package migration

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
	"strings"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/keyname"
	"ringkv/gateway/record"
)

// This file writes to the new store. A write may arrive long after its mover has died, when another
// mover has switched the folder. So each mover fences off the writes of all earlier ones.

const (
	writesAtOnce = 128 // to ringkv, where they share fsyncs
	txnsAtOnce   = 4   // to Consul
	// Consul before 1.14 takes 64 operations in a transaction. Its body may have 512 KB.
	maxTxnOps   = 64
	maxTxnBytes = 500 << 10
	// fenceTries bounds the races for MoverKey, which earlier movers can each win once or twice.
	fenceTries = 5
)

// A moverNote is the value of MoverKey. It is kept in Consul and not in the table, which all gateways
// read for every request.
type moverNote struct {
	ID    string   `json:"id"`
	Doubt []string `json:"doubt,omitempty"` // keys whose writes to ringkv may still be on their way
	// Folders are the entries of the table, for the case that it is lost. Release 0.4 leaves them out.
	Folders owners `json:"folders,omitempty"`
	// Copied says that a release has written its last key.
	Copied bool `json:"copied,omitempty"`

	index uint64 // the key's ModifyIndex when it was read; 0 if Consul lacks it
}

// takeFence makes sure that no write of an earlier mover takes effect from now on.
func (v *mover) takeFence(ctx context.Context) (err error) {
	for range fenceTries {
		var found []consul.KVPair
		if err := v.agent.get(ctx, keyURL(v.MoverKey), &found); err != nil {
			return v.moverKeyError(err)
		}
		// After the read, so that a mover that was replaced can't take the note of its successor.
		if err := v.confirm(ctx); err != nil {
			return err
		}
		var last moverNote
		if len(found) > 0 {
			last = decodeNote(&found[0])
		}
		if v.fence = last.index; v.showsSnapshot(v.layout.table, last) { // the next note would hide that
			_ = v.afterSnapshot(ctx, v.layout.table, last) // the next request tries again
			return refuse("Consul has gone back to a snapshot from before a release: see ringkv folders")
		}
		if err := v.settle(ctx, last.Doubt); err != nil {
			return err
		}
		if err = v.note(ctx, nil); !errors.Is(err, errTakenOver) {
			break
		}
	}
	if err == nil && v.To == inRingkv && v.fence >= consulkv.FirstIndex {
		return errIndexTooHigh
	}
	return err
}

// settle stores the keys again as they are. That takes a ballot, and replicas refuse the writes of
// earlier ballots from then on.
func (v *mover) settle(ctx context.Context, keys []string) error {
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(writesAtOnce)
	for _, key := range keys {
		writes.Go(func() error {
			_, _, err := v.Store.Change(ctx, key, func(held record.Record) *record.Record {
				held.Origin, held.Deleted = held.Known(), !held.Exists()
				return &held
			})
			return err
		})
	}
	return writes.Wait()
}

// note replaces the value of MoverKey, unless another mover has written it.
func (v *mover) note(ctx context.Context, doubt []string) error {
	v.noted.ID, v.noted.Doubt = v.ID, doubt
	value, err := json.Marshal(v.noted)
	if err != nil {
		return err
	}
	v.fence, err = v.agent.txn(ctx,
		&consul.KVTxnOp{Verb: consul.KVCAS, Key: v.MoverKey, Index: v.fence, Value: value})
	v.hasNote = err == nil
	return v.moverKeyError(txnError(err))
}

// noteEnd has MoverKey say where the move has left its folder. Without that, an operator has to say it if the
// table is lost.
func (v *mover) noteEnd(ctx context.Context, t *table) {
	if !v.hasNote {
		return
	}
	v.noted.Folders = t.Folders
	if err := v.note(ctx, v.noted.Doubt); err != nil && !errors.Is(err, errTakenOver) {
		v.Log.Warn("can't note the end of a move in Consul", "folder", v.Folder, "error", err)
	}
}

func (v *mover) moverKeyError(err error) error {
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		return httpapi.Forbidden.WithDetail("a move needs a token with key:write on " + v.MoverKey +
			" in Consul: set CONSUL_HTTP_TOKEN to an operator's token")
	}
	return err
}

// txnError explains the rollback of a transaction whose first operation checks the fence.
func txnError(err error) error {
	refused, ok := errors.AsType[*rollback](err)
	switch {
	case !ok:
		return err
	case refused.denied():
		return httpapi.Forbidden.WithDetail("Consul refuses the token: " + refused.What)
	case refused.OpIndex == 0:
		return errTakenOver
	case len(refused.delayed()) > 0 || strings.Contains(refused.What, "invalid session"):
		return refuse("a session has just ended, so its lock can't move: start again, as a rule after 15 seconds. "+
			"Consul says: %s", refused.What)
	}
	return refuse("Consul refuses a write: %s", refused.What)
}

// checkACLs refuses an anonymous adoption if Consul has ACLs: it doesn't tell such a client that a list lacks keys.
// With ACLs, it also notes who will no longer need a token.
func (v *mover) checkACLs(ctx context.Context) error {
	isAnonymous := v.agent.header.Get(tokenHeader) == anonymous
	resp, err := v.agent.send(ctx, http.MethodGet, url.URL{Path: "/v1/acl/token/self"}, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusUnauthorized: // ACLs are off
		return nil
	case resp.StatusCode >= http.StatusInternalServerError:
		return refusalOf(resp)
	case !isAnonymous:
		if v.unprotected, err = retryOverloaded(ctx, v.agent, v.Trusted); err != nil {
			return notReady("%v", err)
		}
		return nil
	}
	return httpapi.Forbidden.WithDetail("Consul has ACLs, and wouldn't say which keys it hides from a " +
		"client without a token: set CONSUL_HTTP_TOKEN to an operator's token")
}

// fitsConsul reports whether Consul takes a value of that size. Its limit is a setting that it shows only to its own
// operators, so this sends it such a value, on a condition that can't hold.
func (v *mover) fitsConsul(ctx context.Context, size int) (bool, error) {
	if size <= max(maxConsulValue, v.largestValue) {
		return true, nil
	}
	never := url.Values{"cas": {strconv.FormatUint(math.MaxUint64, 10)}}
	resp, err := v.agent.send(ctx, http.MethodPut, keyURL(v.MoverKey), never, make([]byte, size))
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		v.largestValue = size
		return true, nil
	case http.StatusRequestEntityTooLarge:
		return false, nil
	}
	return false, v.moverKeyError(refusalOf(resp))
}

// write stores a batch of changes in the new store.
func (v *mover) write(ctx context.Context, batch []record.Record) error {
	if v.To == inConsul {
		return v.writeToConsul(ctx, batch)
	}
	return v.writeToRingkv(ctx, batch)
}

// writeToRingkv notes the keys in MoverKey, and then writes each by a ballot. Between the promise and
// the write it confirms the move. So a successor finds the key in the note, and settles it by a
// later ballot.
func (v *mover) writeToRingkv(ctx context.Context, batch []record.Record) error {
	keys := make([]string, len(batch))
	for i, rec := range batch {
		keys[i] = rec.Key
	}
	if err := v.note(ctx, keys); err != nil {
		return err
	}
	versions := make([]record.Version, len(batch))
	writes, running := errgroup.WithContext(ctx)
	writes.SetLimit(writesAtOnce)
	for i, rec := range batch {
		writes.Go(func() error {
			var refused error
			_, after, err := v.Store.Change(record.AsCopy(running), rec.Key, func(held record.Record) *record.Record {
				if refused = cmp.Or(refused, v.checkReplaced(held, rec), v.confirm(running)); refused != nil {
					return nil
				}
				next := rec
				if next.Lock == nil && held.Lock != nil { // without a Lock, the old copy's would stay
					next.Lock = new(record.Lock)
				}
				return &next
			})
			versions[i] = after.Version
			return cmp.Or(err, refused)
		})
	}
	err := writes.Wait()
	for _, version := range versions {
		v.saw(version)
	}
	return err
}

// writeToConsul writes by transactions that check the fence.
func (v *mover) writeToConsul(ctx context.Context, batch []record.Record) error {
	txns, ctx := errgroup.WithContext(ctx)
	txns.SetLimit(txnsAtOnce)
	var next []record.Record
	ops, size := 0, 0
	flush := func() {
		if some := next; len(some) > 0 {
			txns.Go(func() error { return v.writeSome(ctx, some) })
		}
		next, ops, size = nil, 0, 0
	}
	for _, rec := range batch {
		more, encoded := len(opsFor(rec)), encodedSize(rec)
		if encoded > maxTxnBytes {
			txns.Go(func() error { return v.writeLarge(ctx, rec) })
			continue
		}
		if ops+more >= maxTxnOps || size+encoded > maxTxnBytes {
			flush()
		}
		next, ops, size = append(next, rec), ops+more, size+encoded
	}
	flush()
	return txns.Wait()
}

// writeSome writes by one transaction, or by several if Consul's txn_max_req_len is below its default.
func (v *mover) writeSome(ctx context.Context, some []record.Record) error {
	var ops []*consul.KVTxnOp
	for _, rec := range some {
		ops = append(ops, opsFor(rec)...)
	}
	_, err := v.fenced(ctx, ops...)
	switch half := len(some) / 2; {
	case err == nil || httpapi.ProblemOf(err).Status != http.StatusRequestEntityTooLarge:
	case half > 0:
		if err = v.writeSome(ctx, some[:half]); err == nil {
			err = v.writeSome(ctx, some[half:])
		}
	default:
		err = refuseKey("the value of %s is too large for Consul: make it smaller, or raise limits.txn_max_req_len and "+
			"limits.kv_max_value_size", some[0].Key)
	}
	return err
}

// encodedSize bounds the bytes that rec takes in a transaction. As JSON, a byte of a key takes up to six.
func encodedSize(rec record.Record) int {
	return len(opsFor(rec))*(192+6*len(rec.Key)) + base64.StdEncoding.EncodedLen(len(rec.Value))
}

// checkWritable refuses a value for writeLarge whose key no path can name. That includes a name which only Consul's
// optional validation refuses.
func checkWritable(rec record.Record) error {
	if encodedSize(rec) > maxTxnBytes && keyname.CheckConsul(rec.Key) != nil {
		return refuseKey("Consul takes the name %s only in a transaction, and its value is too large for one: "+
			"rename it, or make it smaller", rec.Key)
	}
	return nil
}

// opsFor returns the operations that write rec. A Lock says that the holder changes. Consul's old one would survive a
// write, so the key is deleted first.
func opsFor(rec record.Record) []*consul.KVTxnOp {
	remove := &consul.KVTxnOp{Verb: consul.KVDelete, Key: rec.Key}
	write := &consul.KVTxnOp{Verb: consul.KVSet, Key: rec.Key, Value: rec.Value, Flags: rec.Flags}
	switch {
	case rec.Deleted:
		return []*consul.KVTxnOp{remove}
	case rec.Lock == nil:
		return []*consul.KVTxnOp{write}
	case rec.Holder() != "":
		write.Verb, write.Session = consul.KVLock, rec.Holder()
		return []*consul.KVTxnOp{remove, // see isMoversLock
			{Verb: consul.KVLock, Key: rec.Key, Session: write.Session},
			{Verb: consul.KVUnlock, Key: rec.Key, Session: write.Session}, write}
	}
	return []*consul.KVTxnOp{remove, write}
}

// fenced runs a transaction unless another mover has taken over.
func (v *mover) fenced(ctx context.Context, ops ...*consul.KVTxnOp) (index uint64, err error) {
	check := &consul.KVTxnOp{Verb: consul.KVCheckIndex, Key: v.MoverKey, Index: v.fence}
	index, err = v.agent.txn(ctx, append([]*consul.KVTxnOp{check}, ops...)...)
	return index, txnError(err)
}

// writeLarge writes a value that is too large for a transaction. A PUT can't check the fence, so it
// replaces a placeholder that was written under the fence. Any later mover overwrites that. The PUT keeps the
// placeholder's holder.
func (v *mover) writeLarge(ctx context.Context, rec record.Record) error {
	index, err := v.fenced(ctx, opsFor(record.Record{Key: rec.Key, Lock: rec.Lock,
		Value: []byte("ringkv release is copying this value: " + v.ID)})...)
	if err != nil {
		return err
	}
	query := url.Values{"cas": {strconv.FormatUint(index, 10)}, "flags": {strconv.FormatUint(rec.Flags, 10)}}
	resp, err := v.agent.send(ctx, http.MethodPut, keyURL(rec.Key), query, rec.Value)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return refuse("the value of %s can't be written: %v", quoted(rec.Key, longName), refusalOf(resp))
	}
	var stored bool
	if err := json.NewDecoder(io.LimitReader(resp.Body, 16)).Decode(&stored); err != nil || stored {
		return unreadable(err)
	}
	return refuse("somebody else writes %s in Consul: stop that program, and start again",
		quoted(rec.Key, longName))
}
