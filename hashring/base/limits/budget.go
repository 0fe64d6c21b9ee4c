package limits

import (
	"context"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/limits/clients"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/base/reqtrace"
)

// MaxMemoryWait is how long Account.Wait waits.
const MaxMemoryWait = 5 * time.Second

const memoryPollInterval = 20 * time.Millisecond

// A Budget is memory that requests share. One that doesn't fit is refused, and not queued, since it would
// hold what it has while it waits. A Budget is safe for concurrent use.
type Budget struct {
	size      int64
	used      atomic.Int64
	limit     *Limit
	refusal   *Exceeded
	overShare *Exceeded // the refusal for a client that holds its share
	whole     *Budget   // of which this is a share; may be nil
}

// Budget returns a Budget of so many bytes that enforces l. refusal is the Detail of its errors.
func (l *Limit) Budget(bytes int64, refusal string) *Budget {
	return &Budget{size: bytes, limit: l, refusal: l.exceeded(refusal),
		overShare: l.exceeded("this client's requests hold their share of the memory here: send fewer at a time, " +
			"and read their responses")}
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
//	mem := budget.OpenFor(ctx)
//	defer mem.Close()
type Account struct {
	budget *Budget
	client *clients.Client // nil for the program's own work
	held   atomic.Int64
}

// Open returns an empty Account that belongs to no client.
func (b *Budget) Open() *Account { return &Account{budget: b} }

// OpenFor returns an empty Account for the client of a request's context. All accounts of a client together hold no
// more than its share: see clients.ExceedsShare. But while a client has only one, that may take whatever fits, so
// that the largest value gets through.
func (b *Budget) OpenFor(ctx context.Context) *Account {
	return &Account{budget: b, client: clients.Of(ctx)}
}

// Held returns the bytes that a holds.
func (a *Account) Held() int { return int(a.held.Load()) }

// Cap returns n, or less if a would otherwise hold more than the whole Budget. An estimate is capped so that
// the largest value still gets through while no other request holds anything.
func (a *Account) Cap(n int) int { return min(n, int(a.budget.size)-a.Held()) }

// Grow takes n more bytes, or returns *Exceeded.
func (a *Account) Grow(n int) error {
	// The client is charged first, so that its concurrent requests see each other. The budget comes last, so that a
	// client beyond its share takes nothing from others even for a moment.
	held := a.held.Add(int64(n))
	a.chargeClient(int64(n))
	err := a.checkShare(held, int64(n))
	if err == nil {
		err = a.budget.Take(n)
	}
	if err != nil {
		a.chargeClient(-int64(n))
		a.held.Add(-int64(n))
	}
	return err
}

func (a *Account) chargeClient(n int64) {
	if a.client == nil {
		return
	}
	a.client.Memory.Add(n)
	if a.budget.whole != nil {
		a.client.SideMemory.Add(n)
	}
}

// checkShare returns *Exceeded if n more bytes take the client beyond its share. held and the client's counts
// include them already.
func (a *Account) checkShare(held, n int64) error {
	for b := a.budget; b != nil && a.client != nil && n > 0; b = b.whole {
		ofClient := a.client.Memory.Load()
		if b.whole != nil {
			ofClient = a.client.SideMemory.Load()
		}
		free := b.size - max(b.used.Load()+n, ofClient)
		if ofClient <= held || !clients.ExceedsShare(ofClient, free) {
			continue
		}
		b.limit.Reached()
		if ofClient > b.size/2 {
			return b.overShare
		}
		return b.refusal // most of the memory is held by others
	}
	return nil
}

// Wait is Grow for a response that has begun, and that a refusal would waste. It tries for MaxMemoryWait.
func (a *Account) Wait(ctx context.Context, n int) error {
	err := a.Grow(n)
	for tries := MaxMemoryWait / memoryPollInterval; err != nil && tries > 0 && ctx.Err() == nil; tries-- {
		began := time.Now()
		poll.Pause(ctx, memoryPollInterval)
		reqtrace.Waited(ctx, reqtrace.Admission("memory"), began)
		err = a.Grow(n)
	}
	return err
}

// Shrink gives back n bytes.
func (a *Account) Shrink(n int) {
	a.chargeClient(-int64(n))
	a.held.Add(-int64(n))
	a.budget.Give(n)
}

// Close gives back all that a holds. It may be used again afterwards.
func (a *Account) Close() {
	if held := a.held.Swap(0); held != 0 {
		a.chargeClient(-held)
		a.budget.Give(int(held))
	}
}
