package stream

import (
	"bufio"
	"context"
	"sync"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
)

// This file bounds the memory of paged streams. The size of a page is known only once it is read, and its client may take
// it slowly. So a stream reads and sends keys only during a turn, and one that waits holds neither keys nor a buffer.

const (
	maxTurns    = 32
	maxTurnWait = time.Minute
)

func newTurns(set *limits.Set) *limits.Queue {
	return set.Declare("mirror_pages", maxTurns, "pages being sent to mirrors", "spread the mirrors over more gateways").
		Queue(maxTurns, maxTurnWait, "too many mirrors are being sent keys here: try again, or ask another gateway")
}

func (p *pagedStream) beginTurn(ctx context.Context) (err error) {
	p.releaseTurn, err = p.turns.Hold(ctx)
	return err
}

func (p *pagedStream) endTurn() {
	if p.releaseTurn != nil {
		p.releaseTurn()
		p.releaseTurn = nil
	}
}

// Yield implements cdc.Sink.
func (p *pagedStream) Yield(ctx context.Context, pause time.Duration) error {
	p.comparison.noteCatchUp()
	if err := p.flush(); err != nil {
		return err
	}
	p.endTurn()
	if pause > 0 {
		poll.Pause(ctx, pause)
	}
	return p.beginTurn(ctx)
}

var pagedBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 32<<10) }}

// bufferLocked returns the writer for lines, which the stream has until the next flush.
func (p *pagedStream) bufferLocked() *bufio.Writer {
	if p.out == nil {
		p.out = pagedBuffers.Get().(*bufio.Writer)
		p.out.Reset(p.body)
	}
	return p.out
}

func (p *pagedStream) flush() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.flushLocked()
}

func (p *pagedStream) flushLocked() error {
	if p.out == nil {
		return nil
	}
	if err := p.out.Flush(); err != nil { // p.out keeps the error
		return err
	}
	p.out.Reset(nil)
	pagedBuffers.Put(p.out)
	p.out, p.isIdle = nil, false
	return nil
}
