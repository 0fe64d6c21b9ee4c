package consulkv

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// This file deletes a small folder by a delete-tree transaction, so that neither lists nor history have a part of it. A
// transaction needs more than single deletions do, such as disk space, memory and quiet keys. So its failure is never the response:
//
//	list the sizes ──► reserve history ──► delete-tree ──► committed
//	      │                   │                 ├────────► unknown: delete the keys that still have the same values
//	      └───────────────────┴─────────────────┴────────► no effect: delete key by key

const (
	// maxAtomicBytes bounds the names and values of a folder that is deleted atomically. A transaction stores them again,
	// and this much fits into the reserves of disks that fill up meanwhile.
	maxAtomicBytes = 512 << 10
	// atomicTimeout is when no further try begins. It leaves most of a client's timeout for deleting key by key.
	atomicTimeout = 3 * time.Second
	// atomicTries is how often the transaction begins while keys are being added to the folder. The last try spares the
	// keys that are newer than its list, as a deletion key by key would, and lists wait for it.
	atomicTries = 3
	// maxAtomicPermits is the most that one transaction takes of maxDeletes. The coordinator admits it with as many
	// permits, so recursive deletes leave half of those to other transactions.
	maxAtomicPermits = 128
)

// A folderDeletion is one request's attempt to delete a folder atomically.
type folderDeletion struct {
	client authz.Client
	prefix string
	all    authz.Whole

	announced *authz.Deletion // nil while lists needn't wait

	keys authz.Set // those of the latest try
	// decided has the versions of the values that the latest try has decided to delete. It is nil before that.
	decided map[string]record.Version
}

// deleteSmallFolder deletes a folder atomically if it can, and otherwise key by key.
func (s *server) deleteSmallFolder(ctx context.Context, d *folderDeletion, listed []authz.Key) error {
	err := s.deleteAtomically(ctx, d, listed)
	if err == nil {
		return nil
	}
	failure, ok := errors.AsType[*coordinator.Error](err)
	mayHaveCommitted := ok && !failure.NoEffect && d.decided != nil
	if !mayHaveCommitted {
		return s.deleteKeyByKey(ctx, d, err)
	}
	s.countKeyByKey(err)
	if err := s.announce(ctx, d); err != nil {
		return err
	}
	// If the transaction has committed, a client may have seen the empty folder and written a key again. That value must
	// stay. The read of a key settles the transaction, so this can't commit afterwards.
	return s.deleteEach(ctx, slices.Collect(maps.Values(d.keys)), func(ctx context.Context, key authz.Key) error {
		return s.store.Replace(ctx, key, record.Record{Deleted: true}, func(present record.Record) bool {
			return !present.Exists() || present.Known() != d.decided[key.Name()]
		})
	})
}

// deleteAtomically runs the transaction on a folder that has had the listed keys, unless that would do harm.
func (s *server) deleteAtomically(ctx context.Context, d *folderDeletion, listed []authz.Key) error {
	// Only the deletion key by key waits out a stall of the nodes, or the client would wait twice.
	ctx, cancel := context.WithTimeout(coordinator.WithStallTimeout(ctx, 0), atomicTimeout)
	defer cancel()
	if s.store.FullDisks() > 0 {
		return errFullDisk
	}
	var leastCost int64
	for _, key := range listed {
		leastCost += historyCost(&record.Record{Key: key.Name()})
	}
	if !s.allowance.has(ctx, leastCost) { // a client that deletes many folders is spared a list of their sizes
		return errNoAllowance
	}
	permits := int64(min(len(listed), maxAtomicPermits))
	if err := s.deleting.Acquire(ctx, permits); err != nil {
		return err
	}
	defer s.deleting.Release(permits)
	for try := 1; ; try++ {
		if try == atomicTries {
			if err := s.announce(ctx, d); err != nil {
				return err
			}
		}
		err := s.tryDeleteTree(ctx, d, try == atomicTries)
		folderChanges := err == errTreeGrew || errors.Is(err, authz.ErrNeverQuiet)
		if !folderChanges {
			return err
		}
	}
}

// tryDeleteTree lists the folder and runs one transaction on its keys. Unless sparesNewKeys is set, it returns errTreeGrew
// or authz.ErrNeverQuiet if other keys appear meanwhile.
func (s *server) tryDeleteTree(ctx context.Context, d *folderDeletion, sparesNewKeys bool) error {
	mem, treeMem := s.values.OpenFor(ctx), s.values.OpenFor(ctx)
	defer mem.Close()
	defer treeMem.Close()
	copies, err := s.measureFolder(ctx, d, mem)
	if err != nil {
		return err
	}
	if !copies.reserve() {
		return errNoAllowance
	}
	t := &transaction{now: s.router.Now,
		ops: consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVDeleteTree, Key: d.prefix}}}}
	deletion := authz.Transaction{Keys: slices.Sorted(maps.Keys(d.keys)), MaxBytes: int(s.values.MaxValue), Memory: copies,
		IsFolderDeletion: true,
		Decide: func(held map[string]record.Record) ([]record.Record, error) {
			d.decided = nil
			if !sparesNewKeys {
				if err := s.checkNoOtherKeys(ctx, d, t, treeMem); err != nil {
					return nil, err
				}
			}
			d.decided = make(map[string]record.Version, len(held))
			for key, rec := range held {
				d.decided[key] = rec.Known()
			}
			return t.apply(held), nil
		}}
	if s.Migration != nil {
		deletion = s.Migration.Fence(ctx, deletion)
	}
	_, err = s.store.Transact(ctx, d.keys, deletion)
	return err
}

// checkNoOtherKeys returns errTreeGrew if the folder has a key besides those of t, which have intents.
func (s *server) checkNoOtherKeys(ctx context.Context, d *folderDeletion, t *transaction, mem *limits.Account) error {
	others, err := s.store.Snapshot(ctx, d.client, d.keys, kv.ReadSet{Trees: []kv.Tree{{Prefix: d.prefix}}},
		authz.ReadOptions{UnderIntent: true, Skip: func(key string) bool { _, own := d.keys[key]; return own }}, mem)
	if err == nil && t.deletesAnyOf(others) {
		return errTreeGrew
	}
	return err
}

// measureFolder lists the folder with the sizes of its values, and sets d.keys. It returns errTooLargeFolder as soon as the
// folder proves too large.
func (s *server) measureFolder(ctx context.Context, d *folderDeletion, mem *limits.Account) (*oldCopies, error) {
	d.keys = authz.Set{}
	var names, values int
	var history int64
	missing := s.store.NewFetcher(mem, authz.FetchOptions{}) // for the sizes that a page doesn't bring
	for page, err := range d.all.Sizes().PagesWithValues(ctx, "") {
		if err != nil {
			return nil, err
		}
		for i := range page.Len() {
			d.keys.Add(page.Key(i))
			names += len(page.Name(i))
		}
		if len(d.keys) > record.MaxTransactionKeys {
			return nil, errTooLargeFolder
		}
		for rec, err := range missing.Records(ctx, page) {
			if err != nil {
				return nil, err
			}
			values += rec.Size()
			if names+values > maxAtomicBytes {
				return nil, errTooLargeFolder
			}
			history += historyCost(rec)
		}
	}
	return &oldCopies{OldValues: authz.OldValues{Account: mem}, keys: int64(len(d.keys)), maxBytes: int64(maxAtomicBytes - names),
		reserve: func() bool { return s.allowance.spend(ctx, history) }}, nil
}

// historyCost estimates what a transaction adds to a node's history by deleting a key, beyond what a single deletion adds:
// the old value as a pending record, the ballot, and the key's part of the decision.
func historyCost(rec *record.Record) int64 {
	const base64Bytes, binaryBytes = 4, 3
	line := capacity.Of(record.Record{Key: rec.Key}).Disk + int64(len(rec.Key)) // with its entry in a version index
	return 3*line + int64(len(rec.Type)+rec.Size()*base64Bytes/binaryBytes)
}

// oldCopies is the Memory of a folder's transaction. The coordinator calls Take for each key before it stores the key's old
// value again, also in its own retries. So Take can bound the copies on disk, too.
type oldCopies struct {
	authz.OldValues
	keys     int64
	maxBytes int64       // bounds the old values together, which may have grown since they were measured
	reserve  func() bool // reserves the history for one copy of the folder

	takes, bytes atomic.Int64
}

// Take counts the old value of one key, which has n bytes.
func (c *oldCopies) Take(n int) error {
	earlier := c.takes.Add(1) - 1
	beginsRetry := earlier > 0 && earlier%c.keys == 0
	if beginsRetry && !c.reserve() {
		return errNoAllowance
	}
	if c.bytes.Add(int64(n)) > c.maxBytes {
		return errTooLargeFolder
	}
	return c.OldValues.Take(n)
}

// Give releases the old values at the end of a try.
func (c *oldCopies) Give(n int) {
	c.bytes.Store(0)
	c.OldValues.Give(n)
}
