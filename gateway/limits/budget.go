package limits

import (
	"context"
	"sync/atomic"
	"time"

	"ringkv/hashring/poll"
)

// MaxMemoryWait is how long Account.Wait waits.
const MaxMemoryWait = 5 * time.Second

const memoryPollInterval = 20 * time.Millisecond

// A Budget is memory that requests share. One that doesn't fit is refused, and not queued, since it would
// hold what it has while it waits. A Budget is safe for concurrent use.
type Budget struct {
	size    int64
	used    atomic.Int64
	limit   *Limit
	refusal *Exceeded
	whole   *Budget // of which this is a share; may be nil
}

// Budget returns a Budget of so many bytes that enforces l. refusal is the Detail of its errors.
func (l *Limit) Budget(bytes int64, refusal string) *Budget {
	return &Budget{size: bytes, limit: l, refusal: l.exceeded(refusal)}
}

// Share returns a Budget for one kind of use, which may take so many bytes of b.
func (b *Budget) Share(bytes int64, refusal string) *Budget {
	share := b.limit.Budget(bytes, refusal)
	share.whole = b
	return share
}

// Used returns the bytes that are taken.
func (b *Budget) Used() int64 { return b.used.Load() }

// Take takes n bytes, or returns *Exceeded. Requests use an Account, which knows what to give back.
func (b *Budget) Take(n int) (err error) {
	if b.used.Add(int64(n)) > b.size {
		b.limit.Reached()
		err = b.refusal
	} else if b.whole != nil {
		err = b.whole.Take(n)
	}
	if err != nil {
		b.used.Add(-int64(n))
	}
	return err
}

// Give gives back n bytes.
func (b *Budget) Give(n int) {
	for ; b != nil; b = b.whole {
		b.used.Add(-int64(n))
	}
}

// An Account is the part of a Budget that one request holds. It is safe for concurrent use.
//
//	mem := budget.Open()
//	defer mem.Close()
type Account struct {
	budget *Budget
	held   atomic.Int64
}

// Open returns an empty Account.
func (b *Budget) Open() *Account { return &Account{budget: b} }

// Held returns the bytes that a holds.
func (a *Account) Held() int { return int(a.held.Load()) }

// Cap returns n, or less if a would otherwise hold more than the whole Budget. An estimate is capped so that
// the largest value still gets through while no other request holds anything.
func (a *Account) Cap(n int) int { return min(n, int(a.budget.size)-a.Held()) }

// Grow takes n more bytes, or returns *Exceeded.
func (a *Account) Grow(n int) error {
	err := a.budget.Take(n)
	if err == nil {
		a.held.Add(int64(n))
	}
	return err
}

// Wait is Grow for a response that has begun, and that a refusal would waste. It tries for MaxMemoryWait.
func (a *Account) Wait(ctx context.Context, n int) error {
	err := a.Grow(n)
	for tries := MaxMemoryWait / memoryPollInterval; err != nil && tries > 0 && ctx.Err() == nil; tries-- {
		poll.Pause(ctx, memoryPollInterval)
		err = a.Grow(n)
	}
	return err
}

// Shrink gives back n bytes.
func (a *Account) Shrink(n int) {
	a.held.Add(-int64(n))
	a.budget.Give(n)
}

// Close gives back all that a holds. It may be used again afterwards.
func (a *Account) Close() { a.budget.Give(int(a.held.Swap(0))) }
