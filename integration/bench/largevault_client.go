//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

const (
	vaultWriteInterval = time.Second / 100
	// vaultTimeout ends a request, and so bounds the number of requests in flight.
	vaultTimeout = 30 * time.Second
)

// A vaultStorage is the part of load.Vault that a vaultClient uses.
type vaultStorage interface {
	Write(context.Context, load.VaultWrite) error
	Read(ctx context.Context, key string) ([]byte, error)
}

// A vaultClient is the active server of a large Vault.
type vaultClient struct {
	storage vaultStorage
	ledger  *vaultLedger
	// afterWrite, unless nil, gets each acknowledged write. The key isn't written again until it returns.
	afterWrite func(load.VaultWrite)
}

// vaultRequests are the outcomes of a vaultClient's requests during one step.
type vaultRequests struct {
	tally
	resultMu sync.Mutex    // guards longest and stale while requests are in flight
	longest  time.Duration // includes failed requests
	stale    error         // the first read that has returned a wrong value
}

// during sends requests from a second before work until a second after it, and waits for their responses. Each request
// starts on schedule, even if earlier ones are blocked.
func (c vaultClient) during(ctx context.Context, work func()) *vaultRequests {
	seen := new(vaultRequests)
	sending, stop := context.WithCancel(ctx)
	var requests sync.WaitGroup
	requests.Go(func() {
		for i, next := 0, time.Now(); sending.Err() == nil; i++ {
			requests.Go(func() { _ = c.write(ctx, seen) }) // seen counts the error
			if i%2 == 1 {
				requests.Go(func() { c.read(ctx, seen) })
			}
			next = next.Add(vaultWriteInterval)
			poll.Pause(sending, time.Until(next))
		}
	})
	poll.Pause(ctx, time.Second)
	work()
	poll.Pause(ctx, time.Second)
	stop()
	requests.Wait()
	return seen
}

func (c vaultClient) write(ctx context.Context, seen *vaultRequests) error {
	n, w := c.ledger.beginWrite()
	err := seen.send(ctx, func(ctx context.Context) error { return c.storage.Write(ctx, w) })
	if err == nil && c.afterWrite != nil {
		c.afterWrite(w)
	}
	c.ledger.endWrite(n, err == nil)
	return err
}

func (c vaultClient) read(ctx context.Context, seen *vaultRequests) {
	n, ok := c.ledger.beginRead()
	if !ok {
		return
	}
	defer c.ledger.endRead(n)
	var got []byte
	err := seen.send(ctx, func(ctx context.Context) (err error) {
		got, err = c.storage.Read(ctx, vaultKey(n))
		return err
	})
	if err != nil {
		return
	}
	if err := c.ledger.check(n, got); err != nil {
		seen.resultMu.Lock()
		defer seen.resultMu.Unlock()
		seen.stale = cmp.Or(seen.stale, fmt.Errorf("a read found that %w", err))
	}
}

// send times and counts one request.
func (r *vaultRequests) send(ctx context.Context, request func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, vaultTimeout)
	defer cancel()
	began := time.Now()
	err := request(limited)
	took := time.Since(began)
	r.resultMu.Lock()
	r.longest = max(r.longest, took)
	r.resultMu.Unlock()
	if err != nil {
		r.failed(ctx, err)
	} else {
		r.answered(took)
	}
	return err
}
