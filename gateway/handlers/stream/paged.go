package stream

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file serves ?paged, the stream of a mirror, which needs no cache: see package cdc. A batch may have any size, so
// it comes in parts, each with a cursor:
//
//	{"page":true}  a b c  {"partial":true,"up_to":"c",…}       all keys up to c
//	b                     {"partial":true,…}                   b has changed meanwhile
//	{"page":true,"after":"c"}  d e  {"partial":true,…}         all keys behind c
//	{"time":…}                                                 the end of the batch

const (
	// pollInterval is the time between two reads of a folder that may change without a report from the nodes.
	pollInterval = time.Second
	// Each batch costs a read of all nodes, a check of the token and a transaction in the target. So after burstBatches, a
	// batch of fewer than smallBatch records waits for the rest of batchInterval. Larger ones don't, since the feeds
	// could overflow.
	batchInterval = 250 * time.Millisecond
	burstBatches  = 4
	smallBatch    = 100
)

// A pagedStream is the cdc.Sink of a stream.
type pagedStream struct {
	*stream

	mu     writeLock     // guards the fields below, which keepAlive uses too
	out    *bufio.Writer // see bufferLocked
	isIdle bool          // nothing was sent since keepAlive last looked

	memory      *limits.Account
	comparison  comparison
	releaseTurn func()         // nil between turns
	hasRecords  bool           // the client has got something since the last batch
	records     int            // how many the present batch has
	unchecked   *authz.Scanner // see checkNextKeys
}

// A writeLock is a mutex whose holder may be waiting for the client. It is a channel, because fake time stands still while
// a goroutine waits for a sync.Mutex.
type writeLock chan struct{}

func (l writeLock) Lock()   { l <- struct{}{} }
func (l writeLock) Unlock() { <-l }

// A pageLine begins a page.
type pageLine struct {
	Page   bool   `json:"page"`
	After  []byte `json:"after,omitempty"`
	Resent bool   `json:"resent,omitzero"` // the page belongs to a range of ?resend
}

// A partEnd ends a part, or a batch.
type partEnd struct {
	Cursor   string    `json:"cursor"`
	Cluster  string    `json:"cluster"`
	Time     time.Time `json:"time,omitzero"`
	Partial  bool      `json:"partial,omitzero"`
	UpTo     []byte    `json:"up_to,omitempty"`
	Filtered bool      `json:"filtered,omitzero"`

	Digest *checkpoint.Digest `json:"digest,omitempty"`
	// Bookmark is empty unless a whole lap, or the bookmark of the request, has come after the last catch-up.
	Bookmark string `json:"bookmark,omitempty"`
}

// runPaged is run for ?paged.
func (s *stream) runPaged(ctx context.Context, _ func(error)) error {
	folder, err := s.client.Prefix(ctx, authz.Read, s.folder)
	if err != nil {
		return err
	}
	p := &pagedStream{stream: s, mu: make(writeLock, 1), memory: s.router.Values().OpenFor(ctx),
		comparison: newComparison(s.request)}
	defer p.memory.Close()
	from := s.positionOfCursor()
	if from.Since.IsZero() && from.After == "" {
		s.resets.WithLabelValues(string(isNew)).Inc()
	}
	reader := s.store.Tail(folder, cdc.Options{From: from, Bookmark: s.bookmark, NeedsBookmark: s.isUnpaced, Sink: p,
		Memory: p.memory})
	defer reader.Close()
	nextChange, stop := s.store.Notify(folder)
	defer stop()

	if err := p.sendSource(ctx); err != nil {
		return err
	}
	if err := p.EndPart(ctx, from, ""); err != nil { // it names the cluster before a catch-up of any length
		return err
	}
	alive, endKeepAlive := context.WithCancel(ctx)
	var keepingAlive sync.WaitGroup
	defer keepingAlive.Wait()
	defer endKeepAlive()
	keepingAlive.Go(func() { poll.Every(alive, s.heartbeat, nil, p.keepAlive) })

	err = p.resendRanges(ctx, folder, from)
	if err == nil {
		err = p.follow(ctx, reader, nextChange)
	}
	if errors.Is(err, cdc.ErrDenied) {
		return p.sendEnd(partEnd{Cursor: pagedCursor(from), Partial: true, Filtered: true})
	}
	if err != nil {
		_ = p.flush() // the line of the error must not begin in the middle of another one
	}
	return err
}

// follow sends a batch after each change, and at each heartbeat.
func (p *pagedStream) follow(ctx context.Context, reader authz.Tail, nextChange func() <-chan struct{}) error {
	heartbeats := time.NewTicker(p.heartbeat)
	defer heartbeats.Stop()
	pace := rate.NewLimiter(rate.Every(batchInterval), burstBatches)
	for isHeartbeat := true; ; {
		changed := nextChange()
		p.records = 0
		at, began, err := p.readBatch(ctx, reader, isHeartbeat)
		digest := p.comparison.closeRange()
		if err == nil {
			err = p.checkSource(ctx)
		}
		if err == nil && (p.hasRecords || isHeartbeat || digest != nil) {
			p.hasRecords = false
			end := partEnd{Cursor: pagedCursor(at), Time: began.UTC().Truncate(time.Millisecond), Digest: digest}
			if p.comparison.isRoutine {
				end.Bookmark = reader.Bookmark()
			}
			err = p.sendEnd(end)
		}
		if err != nil || p.once {
			return err
		}
		if p.records > 0 && p.records < smallBatch && !p.comparison.isUrgent() {
			poll.Pause(ctx, pace.Reserve().Delay())
		}
		var polled, rangeDue <-chan time.Time
		if p.compares {
			rangeDue = time.After(time.Until(p.comparison.due))
		}
		if reader.NeedsPolling() {
			polled = time.After(pollInterval)
		}
		isHeartbeat = false
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-polled:
		case <-rangeDue:
		case <-p.moved:
		case <-heartbeats.C:
			isHeartbeat = true
			if err := p.authorize(ctx); err != nil {
				return err
			}
			if err := p.sendSource(ctx); err != nil {
				return err
			}
		}
	}
}

// readBatch sends a batch, but for its last line.
func (p *pagedStream) readBatch(ctx context.Context, reader authz.Tail, isHeartbeat bool) (
	_ cdc.Position, began time.Time, _ error,
) {
	defer p.endTurn()
	err := p.beginTurn(ctx)
	if err == nil && isHeartbeat {
		err = p.checkNextKeys(ctx)
	}
	if err == nil {
		err = p.openRangeIfDue(ctx)
	}
	if err != nil {
		return cdc.Position{}, time.Time{}, err
	}
	return reader.Read(ctx)
}

// checkNextKeys authorizes the next page of the folder's names. So a client that has lost its rights to some keys learns
// that even if those don't change, at a cost that doesn't depend on the folder's size.
func (p *pagedStream) checkNextKeys(ctx context.Context) error {
	if p.client.ReadsAll(p.folder) {
		return nil
	}
	if p.unchecked == nil {
		p.unchecked = p.store.Stored.Scan(p.client, authz.Range{Prefix: p.folder})
	}
	for page, err := range p.unchecked.Pages(ctx) {
		if !page.More {
			p.unchecked = nil
		}
		if page.Filtered {
			return cdc.ErrDenied
		}
		return err
	}
	return nil
}

// positionOfCursor also takes the cursor of a cached stream, as mirrors' checkpoints from before release 0.12 have it.
func (s *stream) positionOfCursor() cdc.Position {
	if s.cursor.format == cursorFormat {
		return cdc.Position{Since: time.UnixMilli(int64(s.cursor.millis)).Add(-s.store.Margin())}
	}
	return s.position
}

// sendSource comes before a read of the folder, which therefore has all writes that the checkpoints vouch for.
func (p *pagedStream) sendSource(ctx context.Context) error {
	copies, err := p.readCopies(ctx)
	if err != nil {
		return err
	}
	return writeLine(p, map[string]checkpoint.Source{"source": {Copies: copies}})
}

// BeginPage implements cdc.Sink.
func (p *pagedStream) BeginPage(after string) error {
	p.hasRecords = true
	return writeLine(p, pageLine{Page: true, After: []byte(after)})
}

// Record implements cdc.Sink.
func (p *pagedStream) Record(rec record.Record) (err error) {
	p.hasRecords = true
	p.records++
	p.comparison.noteRecord(rec)
	p.mu.Lock()
	defer p.mu.Unlock()
	out := p.bufferLocked()
	if rec.Deleted {
		_, err = out.Write(appendDeletion(out.AvailableBuffer(), rec.Key))
	} else {
		_, err = out.Write(keyfile.AppendLineWithHolder(out.AvailableBuffer(), rec))
	}
	return err
}

// EndPart implements cdc.Sink.
func (p *pagedStream) EndPart(ctx context.Context, at cdc.Position, upTo string) error {
	if err := p.checkSource(ctx); err != nil {
		return err
	}
	p.hasRecords = true
	return p.sendEnd(partEnd{Cursor: pagedCursor(at), Partial: true, UpTo: []byte(upTo)})
}

func (p *pagedStream) sendEnd(end partEnd) error {
	end.Cluster = p.Cluster()
	if err := writeLine(p, end); err != nil {
		return err
	}
	return p.flush()
}

func writeLine[L pageLine | partEnd | map[string]checkpoint.Source](p *pagedStream, line L) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return json.NewEncoder(p.bufferLocked()).Encode(line)
}

// keepAlive sends an empty line if nothing was sent since its last call, as during a long query of history.
func (p *pagedStream) keepAlive(context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isIdle {
		_, _ = io.WriteString(p.bufferLocked(), "\n") // the stream's next write gets the error
		_ = p.flushLocked()
	}
	p.isIdle = true
}
