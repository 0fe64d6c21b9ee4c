// Package reqtrace collects what the log needs to know about one request: what it has waited for, why it has failed, and
// which keys its body names. Any code that has the request's context may add to the notes, from any goroutine. With
// another context, the functions do nothing.
//
// The package writes no log: see package accesslog. Start reading at Waited in waits.go.
package reqtrace

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// Notes are the notes on one request, and also its context. The router embeds them in an object that it allocates anyway,
// and the details are allocated with the first one. So a quick and successful request for a key allocates nothing.
type Notes struct {
	context.Context
	began   time.Duration // since processStart, which takes a third of the memory of a time.Time
	details atomic.Pointer[details]
}

var processStart = time.Now()

type details struct {
	mu      sync.Mutex // guards what follows
	waits   []wait
	failure *Failure
	names   Names

	excused   time.Duration // the time that doesn't make the request slow
	isLasting bool
}

type notesKey struct{}

// Begin makes n the context of a request that has arrived at the time now with the context parent.
func (n *Notes) Begin(parent context.Context, now time.Time) {
	if earlier, isServedAgain := parent.(*Notes); isServedAgain {
		parent = earlier.Context
	}
	n.Context, n.began = parent, now.Sub(processStart)
}

// Age returns how long before now the request arrived.
func (n *Notes) Age(now time.Time) time.Duration { return now.Sub(processStart) - n.began }

// Value implements context.Context.
func (n *Notes) Value(key any) any {
	if _, ok := key.(notesKey); ok {
		return n
	}
	return n.Context.Value(key)
}

// Of returns the notes of a request, or nil if ctx doesn't belong to one.
func Of(ctx context.Context) *Notes {
	n, _ := ctx.Value(notesKey{}).(*Notes)
	return n
}

// withDetails calls use while it holds the lock of the details. n may be nil.
func (n *Notes) withDetails(use func(*details)) {
	if n == nil {
		return
	}
	if n.details.Load() == nil {
		n.details.CompareAndSwap(nil, new(details))
	}
	d := n.details.Load()
	d.mu.Lock()
	defer d.mu.Unlock()
	use(d)
}

// MarkLasting notes that a request is meant to last, like a blocking query or a stream. It never counts as slow.
func MarkLasting(ctx context.Context) {
	Of(ctx).withDetails(func(d *details) { d.isLasting = true })
}

// Excuse notes that the time from since until now doesn't make the request slow, as when it has waited for its client.
// Like Waited, it ignores what ends while the request is younger than notedFrom.
func Excuse(ctx context.Context, since time.Time) {
	n, now := Of(ctx), time.Now()
	if n != nil && n.Age(now) >= notedFrom {
		n.withDetails(func(d *details) { d.excused += now.Sub(since) })
	}
}

// FromClient returns a reader of a request's body whose delays are excused.
func FromClient(ctx context.Context, body io.Reader) io.Reader { return clientReader{ctx, body} }

type clientReader struct {
	ctx  context.Context
	body io.Reader
}

func (r clientReader) Read(b []byte) (int, error) {
	defer Excuse(r.ctx, time.Now())
	return r.body.Read(b)
}

// ServerTime returns the part of a request's duration that the server has to answer for.
func (n *Notes) ServerTime(took time.Duration) time.Duration {
	n.withDetails(func(d *details) {
		took -= d.excused
		if d.isLasting {
			took = 0
		}
	})
	return took
}

// A Failure is a server error.
type Failure struct {
	Text       string // what the client was told; it may quote parts of the request's URL
	ClientGone bool   // the client had disconnected before the error
}

// Fail notes a server error, unless the request has one already.
func Fail(ctx context.Context, text string) {
	n := Of(ctx)
	n.withDetails(func(d *details) {
		if d.failure == nil {
			d.failure = &Failure{Text: text, ClientGone: n.Err() != nil}
		}
	})
}

// Failure returns what Fail has noted, or nil.
func (n *Notes) Failure() (f *Failure) {
	if n.details.Load() != nil {
		n.withDetails(func(d *details) { f = d.failure })
	}
	return f
}
