//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
)

// A ledger is a subfolder of app/ whose keys follow from its count of transactions. Each transaction raises the count,
// adds an entry that stays, and renames a key. So a part of a transaction shows, and so does one that was skipped.
const ledgers = 3

// ledgerCounts has the count of each ledger.
type ledgerCounts [ledgers]int

func ledgerKey(ledger int, kind string, n int) string {
	return fmt.Sprintf("app/%d/%s/%d", ledger, kind, n)
}

func countKey(ledger int) string { return fmt.Sprintf("app/%d/count", ledger) }

// countLedgers returns an error unless the keys are exactly those of whole transactions.
func countLedgers(keys load.KeySet) (counts ledgerCounts, _ error) {
	want := load.KeySet{}
	for ledger := range counts {
		count := keys[countKey(ledger)]
		if count == "" {
			continue
		}
		n, err := strconv.Atoi(count)
		if err != nil {
			return counts, err
		}
		counts[ledger] = n
		want[countKey(ledger)] = count
		want[ledgerKey(ledger, "last", n)] = count
		for i := 1; i <= n; i++ {
			want[ledgerKey(ledger, "entry", i)] = strconv.Itoa(i)
		}
	}
	return counts, want.Differences(keys)
}

// reach returns an error if a ledger has fewer transactions than in least.
func (counts ledgerCounts) reach(least ledgerCounts) error {
	for ledger := range counts {
		if counts[ledger] < least[ledger] {
			return fmt.Errorf("the counts are %v, want at least %v", counts, least)
		}
	}
	return nil
}

// ledgerWriters commit transactions to each ledger, through all gateways of a cluster in turn. They stop a little
// beyond what awaitMore has asked for, since a mirror may split transactions once it is over 1,023 keys behind.
type ledgerWriters struct {
	stop func()

	mu    sync.Mutex
	acked map[ledgerCommit]time.Time
	asked ledgerCounts
}

type ledgerCommit struct{ ledger, count int }

func startLedgerWriters(t *testing.T, c *Cluster) *ledgerWriters {
	var clients []*api.Client
	for _, gateway := range c.Gateways() {
		clients = append(clients, c.consulClient(t, gateway))
	}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	w := &ledgerWriters{acked: map[ledgerCommit]time.Time{}, stop: func() { cancel(); all.Wait() }}
	t.Cleanup(w.stop)
	for ledger := range ledgers {
		all.Go(func() {
			for turn, tick := 0, time.Tick(50*time.Millisecond); ctx.Err() == nil; turn++ {
				w.commit(ctx, clients[turn%len(clients)], ledger)
				<-tick
			}
		})
	}
	w.awaitMore(t)
	return w
}

// commit tries one transaction. Its condition keeps the ledger whole if an earlier one takes effect late.
func (w *ledgerWriters) commit(ctx context.Context, client *api.Client, ledger int) {
	options := new(api.QueryOptions).WithContext(ctx)
	pair, _, err := client.KV().Get(countKey(ledger), options)
	if err != nil {
		return
	}
	if pair == nil {
		pair = &api.KVPair{Value: []byte("0")}
	}
	n, err := strconv.Atoi(string(pair.Value))
	if err != nil || !w.mayCommit(ledger, n+1) { // countLedgers reports the error
		return
	}
	next := []byte(strconv.Itoa(n + 1))
	ok, _, _, err := client.KV().Txn(api.KVTxnOps{
		{Verb: api.KVCAS, Key: countKey(ledger), Value: next, Index: pair.ModifyIndex},
		{Verb: api.KVSet, Key: ledgerKey(ledger, "entry", n+1), Value: next},
		{Verb: api.KVSet, Key: ledgerKey(ledger, "last", n+1), Value: next},
		{Verb: api.KVDelete, Key: ledgerKey(ledger, "last", n)},
	}, options)
	if now := time.Now(); ok && err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.acked[ledgerCommit{ledger, n + 1}] = now
	}
}

func (w *ledgerWriters) mayCommit(ledger, count int) bool {
	const beyond = 8
	w.mu.Lock()
	defer w.mu.Unlock()
	return count <= w.asked[ledger]+beyond
}

// ackedBefore returns the highest counts that were acknowledged before a time.
func (w *ledgerWriters) ackedBefore(end time.Time) (counts ledgerCounts) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for commit, at := range w.acked {
		if at.Before(end) {
			counts[commit.ledger] = max(counts[commit.ledger], commit.count)
		}
	}
	return counts
}

// awaitMore waits until each ledger has had a few more transactions, and returns the counts. More are then under way.
func (w *ledgerWriters) awaitMore(t *testing.T) ledgerCounts {
	t.Helper()
	want := w.ackedBefore(time.Now())
	for ledger := range want {
		want[ledger] += 3
	}
	w.mu.Lock()
	w.asked = want
	w.mu.Unlock()
	load.Eventually(t, patience, "the source commits", func() error { return w.ackedBefore(time.Now()).reach(want) })
	return want
}

// A ledgerReader reads a copy again and again. It fails the test at a part of a transaction, or a count that goes back.
type ledgerReader struct {
	mu     sync.Mutex
	counts ledgerCounts
	states int // how many different ones it has seen
}

func startLedgerReader(t *testing.T, gateway string) *ledgerReader {
	r, client := &ledgerReader{}, load.NewClient(t)
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() {
		for tick := time.Tick(10 * time.Millisecond); t.Context().Err() == nil; <-tick {
			keys, err := readApp(t, client, gateway)
			if err != nil {
				continue // await fails if that goes on
			}
			if err := r.see(keys); err != nil {
				t.Error(err)
				return
			}
		}
	})
	return r
}

func (r *ledgerReader) see(keys load.KeySet) error {
	counts, err := countLedgers(keys)
	if err != nil {
		return fmt.Errorf("the copy has a transaction in part: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := counts.reach(r.counts); err != nil {
		return fmt.Errorf("the copy has gone back: %w", err)
	}
	if counts != r.counts {
		r.states++
	}
	r.counts = counts
	return nil
}

// await waits until the copy has these counts, and returns how many states it has had.
func (r *ledgerReader) await(t *testing.T, least ledgerCounts) (states int) {
	t.Helper()
	load.Eventually(t, patience, "the copy catches up", func() error {
		if t.Failed() {
			t.FailNow()
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		states = r.states
		return r.counts.reach(least)
	})
	return states
}
