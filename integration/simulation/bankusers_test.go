package simulation

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/oracle"
)

// This file has the users of a bank. Each folder has its kind of writes:
//
//	accounts       conditional ones, which keep the sum. The name of a closed account isn't used again
//	publications   DELETE ?recurse, or delete-tree, alone or with some keys set to one value. These keys come and go
//	group          all keys set to one value without a condition, and blind PUTs of one key

const (
	capital      = 1000
	mostAccounts = 7
	// Only the vault opens accounts in the branch. So if it is unchanged, the branch has no new ones.
	branch = accounts + "branch/"
)

// operate does one operation. The last gateway stands in for nodes.
func (b *bank) operate(t *target, rng *rand.Rand) {
	if t == nil || t.api == nil {
		t = b.w.gateways[len(b.w.gateways)-1].target()
	}
	b.mu.Lock()
	b.left--
	left := b.left
	b.mu.Unlock()
	if t == nil || left < 0 {
		return
	}
	switch what := rng.IntN(20); {
	case what < 7:
		b.writeWithReader(t, rng, accounts, b.changeAccounts)
	case what < 11:
		b.writeWithReader(t, rng, publications, b.publish)
	case what < 14:
		b.writeWithReader(t, rng, group, b.setGroup)
	default:
		b.read(t, rng, pick(rng, accounts, accounts, publications, publications, group))
	}
}

// writeWithReader calls write. Now and then, some gateway reads snapshots of the folder meanwhile. The routes do that only
// if their first attempt meets a write, which is rare.
func (b *bank) writeWithReader(t *target, rng *rand.Rand, folder string, write func(*target, *rand.Rand)) {
	const mostReads = 8
	var reading sync.WaitGroup
	var isWritten atomic.Bool
	if reader := pick(rng, b.w.gateways...).target(); reader != nil && rng.IntN(3) == 0 {
		reading.Go(func() {
			for range mostReads {
				if b.readSnapshot(reader, folder) == nil || isWritten.Load() {
					return
				}
			}
		})
	}
	write(t, rng)
	isWritten.Store(true)
	reading.Wait()
}

// read reads a folder in one of all ways.
func (b *bank) read(t *target, rng *rand.Rand, folder string) {
	if rng.IntN(2) == 0 {
		b.readNow(t, rng, folder)
		return
	}
	ago := exponential(rng, pick(rng, 0, 3*time.Millisecond, 300*time.Millisecond, 5*time.Second))
	b.readAt(t, folder, time.Now().Add(-ago))
}

func (b *bank) readNow(t *target, rng *rand.Rand, folder string) *view {
	if rng.IntN(3) == 0 {
		return b.getTree(t, folder)
	}
	return b.recurse(t, folder, pick(rng, folder, folder[:1+rng.IntN(len(folder))]))
}

func (b *bank) publish(t *target, rng *rand.Rand) {
	wr := b.newWrite(publications)
	ops := []*api.KVTxnOp{{Verb: api.KVDeleteTree, Key: publications}}
	sets := pick(rng, 0, 0, 0, 1, 2, 3, 5)
	wr.isRecursive = sets == 0 && rng.IntN(4) > 0
	for n, i := range rng.Perm(len(b.published)) {
		if n < sets {
			ops = append(ops, wr.set(api.KVSet, b.published[i], 0, 0))
		} else {
			wr.deletes = append(wr.deletes, b.published[i])
		}
	}
	b.send(t, wr, ops...)
}

func (b *bank) setGroup(t *target, rng *rand.Rand) {
	wr, keys := b.newWrite(group), b.grouped
	if wr.blind = rng.IntN(2) == 0; wr.blind {
		keys = []string{pick(rng, keys...)}
	}
	var ops []*api.KVTxnOp
	for _, key := range keys {
		ops = append(ops, wr.set(api.KVSet, key, 0, 0))
	}
	b.send(t, wr, ops...)
}

// A transfer is a write of accounts, on the condition that they are as a view shows them.
type transfer struct {
	*write
	from *view
	ops  []*api.KVTxnOp
}

// add adds to the balance of an account, or opens it.
func (tr *transfer) add(key string, amount int) {
	old, exists := tr.from.values[key]
	if exists {
		tr.replaces[key] = old
	}
	tr.ops = append(tr.ops, tr.set(api.KVCAS, key, old.Balance+amount, tr.from.indexes[key]))
}

// close returns the balance of an account that the transfer deletes.
func (tr *transfer) close(key string) int {
	tr.replaces[key], tr.deletes = tr.from.values[key], append(tr.deletes, key)
	tr.ops = append(tr.ops, &api.KVTxnOp{Verb: api.KVCheckIndex, Key: key, Index: tr.from.indexes[key]})
	return tr.from.values[key].Balance
}

func (b *bank) changeAccounts(t *target, rng *rand.Rand) {
	b.mu.Lock()
	from := b.latest[accounts]
	b.mu.Unlock()
	if from == nil || rng.IntN(2) == 0 {
		if from = b.readNow(t, rng, accounts); from == nil {
			return
		}
	}
	tr := &transfer{write: b.newWrite(accounts), from: from}
	slots, amount := b.w.plan.slotsOfKeys(), 1+rng.IntN(100)
	vault := keyInSlot(accounts+"vault%d", slots[0])
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(from.values)),
		func(key string) bool { return key == vault })
	all := append(slices.Clone(others), vault)
	rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	switch what := rng.IntN(15); {
	case len(all) < 3 || (what < 2 && len(all) < mostAccounts):
		name := fmt.Sprint(pick(rng, accounts, branch), tr.id, "-%d")
		tr.add(keyInSlot(name, pick(rng, slots...)), amount)
		if len(from.values) == 0 {
			amount -= capital
		}
		tr.add(vault, -amount)
	case what < 3:
		key := pick(rng, others...)
		tr.add(vault, tr.close(key))
		tr.ops = append(tr.ops, &api.KVTxnOp{Verb: api.KVDelete, Key: key})
	case what < 4:
		total := 0
		for _, key := range others {
			if strings.HasPrefix(key, branch) {
				total += tr.close(key)
			}
		}
		tr.ops = append(tr.ops, &api.KVTxnOp{Verb: api.KVDeleteTree, Key: branch})
		tr.add(vault, total)
	case what >= 12:
		b.rewriteInBatch(t, tr, all[0])
		return
	case what < 6:
		tr.add(all[0], -2*amount)
		tr.add(all[1], amount)
		tr.add(all[2], amount)
	default:
		tr.add(all[0], -amount)
		tr.add(all[1], amount)
		if what < 8 {
			b.sendFenced(t, rng, tr)
			return
		}
	}
	b.send(t, tr.write, tr.ops...)
}

// sendFenced sends a transfer under a lock, which another client releases meanwhile. That client then
// reads the accounts: it sees the transfer, or nobody ever does.
func (b *bank) sendFenced(t *target, rng *rand.Rand, tr *transfer) {
	w := b.w
	lock := keyInSlot(fmt.Sprint("lock", tr.id, "-%d"), pick(rng, w.plan.slotsOfKeys()...))
	session := w.consul.createSession(false, 0)
	succeeds := func(t *target, verb string) bool {
		answer := w.request(context.Background(), t, http.MethodPut, "/v1/kv/"+lock+"?"+verb+"="+session, nil)
		return answer != nil && strings.TrimSpace(answer.Body.String()) == "true"
	}
	defer w.consul.endSessions(session)
	if !succeeds(t, "acquire") {
		return
	}
	var sending sync.WaitGroup
	tr.ops = append(tr.ops, &api.KVTxnOp{Verb: api.KVCheckSession, Key: lock, Session: session})
	sending.Go(func() { b.send(t, tr.write, tr.ops...) })
	linger(rng, time.Millisecond, 10*time.Millisecond)
	released := int64(oracle.Never)
	if other := pick(rng, w.gateways...).target(); succeeds(other, "release") {
		released = w.history.Now()
		time.Sleep(time.Microsecond)
		b.readNow(other, rng, accounts)
	}
	sending.Wait()
	tr.ended = min(tr.ended, released)
}
