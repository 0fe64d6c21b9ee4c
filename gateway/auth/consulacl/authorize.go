package consulacl

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/base/reqtrace"
)

// This file asks Consul's leader about each key, for the tokens whose rules can't be applied here.

// AtOnce is the maximum number of questions in one call to Consul, which is Consul's limit of
// operations in a transaction.
const AtOnce = 128

// maxKeyBytes bounds the total length of the keys in a set: Consul accepts 512 KiB of JSON.
const maxKeyBytes = 64 << 10

// A set is a group of questions whose answers are cached as one decision, under the hash.
type set struct {
	hash
	questions []Question
}

// A batch holds sets about one token that go to Consul in one call. While it is in flight, further
// sets accumulate in the next batch.
type batch struct {
	sets []set
	size int // number of questions in sets

	done    chan struct{} // closed once answers and err are set
	answers map[hash]decision
	err     error
}

// authorize returns the decision on a set of questions: from the cache if it is fresh, otherwise
// from Consul. If Consul is down or slow, it may fall back to a stale decision: see usableStale.
func (c Client) authorize(ctx context.Context, s set) (r decision, err error) {
	err = c.persist(ctx, func() error {
		r, err = c.authorizeOnce(ctx, s)
		return err
	})
	if err == nil { // the call may have shown that a client without a token must be rejected
		err = c.checkToken(c.control.acls.Load())
	}
	return r, err
}

// checkAnonymous follows an answer that allows something to the anonymous token. Consul may have begun to allow it
// everything since the last probe.
func (c Client) checkAnonymous(ctx context.Context, a Answer) error {
	ac := c.control
	if c.token != anonymous || !slices.Contains(a.Allowed, true) || ac.anonymousWritesAll.Load() {
		return nil
	}
	a, err := ac.Consul.Ask(ctx, anonymous, []Question{{unmatchedKey, Write}})
	if err == nil && (a.Unknown || a.Allowed[0]) {
		ac.anonymousWritesAll.Store(true)
		poll.Wake(ac.failed)
	}
	return err
}

// authorizeOnce is one attempt of authorize. It makes no call during an outage.
func (c Client) authorizeOnce(ctx context.Context, s set) (decision, error) {
	last, fresh := c.control.lookUp(c.id, s.hash)
	if fresh {
		return last, nil
	}
	defer reqtrace.Waited(ctx, reqtrace.Consul, time.Now())
	why, hasStale := c.control.outageError(), c.control.usableStale(last)
	if c.control.outage.Load() == nil {
		wait := 2 * consulTimeout
		if hasStale {
			wait = c.control.renewalWait() - c.waited
		}
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		t, b, first := c.control.enqueue(c.id, s)
		switch {
		case first && hasStale:
			c.control.renewing.Go(func() { c.send(ctx, t, b) })
		case first:
			c.send(ctx, t, b)
		}
		select {
		case <-b.done:
			if b.err == nil {
				return b.answers[s.hash], nil
			}
			if b.err == errBusy {
				why = errBusy
			} else {
				why = cmp.Or(refusalError(b.err), why)
			}
		case <-ctx.Done():
			why = errSlow
		}
	}
	if last, fresh = c.control.lookUp(c.id, s.hash); fresh || c.control.usableStale(last) {
		return last, nil
	}
	if hasStale && why == errSlow && ctx.Err() == nil { // the stale decision is gone, so the call is worth a wait
		return c.authorizeOnce(ctx, s)
	}
	return last, why
}

// enqueue returns the pending batch that contains a set, adding the set to the token's next batch
// if there is none. If first is true, the batch is new and the caller has to send it.
func (ac *Control) enqueue(id hash, s set) (t *token, b *batch, first bool) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t = ac.tokens[id]; t == nil {
		t = &token{decisions: map[hash]decision{}, turn: semaphore.NewWeighted(1)}
		ac.tokens[id] = t
	}
	if b = t.pending[s.hash]; b != nil {
		return t, b, false
	}
	b = t.next
	if first = b == nil || b.size+len(s.questions) > AtOnce; first {
		b = &batch{done: make(chan struct{}), answers: map[hash]decision{}}
		t.next = b
		t.batches++
	}
	if t.pending == nil {
		t.pending = map[hash]*batch{}
	}
	t.pending[s.hash] = b
	b.sets, b.size = append(b.sets, s), b.size+len(s.questions)
	return t, b, first
}

// send makes the call to Consul for a batch. It ignores the cancellation of ctx, because other
// requests wait for the same batch.
//
// The call has its own timeout. If it shared one with the time in the queue, every call behind a
// long queue would start at the last moment and be cut off, and no question would be answered at
// all.
func (c Client) send(ctx context.Context, t *token, b *batch) {
	ac := c.control
	ctx = context.WithoutCancel(ctx)
	defer close(b.done)
	waiting, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	if t.turn.Acquire(waiting, 1) != nil {
		b.err = ac.queueTimeoutError()
	} else {
		defer t.turn.Release(1)
		if p, err := ac.enterCall(waiting, ac.isVerified(c.id)); err != nil {
			b.err = ac.queueTimeoutError()
		} else {
			defer p.release()
			ac.forgetExpired(c.id, t)
		}
	}
	calling, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	questions := ac.sealBatch(c.id, t, b)
	var a Answer
	var at time.Time
	if b.err == nil && len(questions) > 0 {
		a, b.err = c.askConsul(calling, questions)
		if at = time.Now(); b.err != nil {
			ac.warnThrottled("Consul has failed to authorize a client's ACL token", "error", b.err)
		} else if !a.Unknown {
			b.err = cmp.Or(c.fetchExpiry(calling, t), c.checkAnonymous(calling, a))
		}
		if a.Strange != "" {
			ac.warnThrottled("unrecognized ACL response from Consul, treated as a denial",
				"answer", a.Strange)
		}
	}
	ac.finishBatch(c.id, t, b, a, at)
	if b.err != nil && b.err != errBusy {
		poll.Wake(ac.failed)
	}
}

// warnThrottled logs a warning about Consul's responses, at most once a minute.
func (ac *Control) warnThrottled(text string, args ...any) {
	ac.lastWarned.Do(func() { ac.Log.Warn(text, args...) })
}

// queueTimeoutError returns the error of a batch that timed out in the queue: overload if Consul
// has answered other calls meanwhile, otherwise an outage.
func (ac *Control) queueTimeoutError() error {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if time.Since(ac.answered) >= consulTimeout {
		return errNotKnown
	}
	ac.callLimit.Reached()
	return errBusy
}

// sealBatch closes a batch to further sets, and returns its questions. It leaves out the sets that
// were answered while the batch was queued.
func (ac *Control) sealBatch(id hash, t *token, b *batch) (questions []Question) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t.next == b {
		t.next = nil
	}
	b.sets = slices.DeleteFunc(b.sets, func(s set) bool {
		r, fresh := ac.lookUpLocked(id, s.hash)
		if fresh {
			b.answers[s.hash] = r
			delete(t.pending, s.hash)
		}
		return fresh
	})
	for _, s := range b.sets {
		questions = append(questions, s.questions...)
	}
	return questions
}

// finishBatch caches Consul's answer to the questions that sealBatch returned, which it gave at
// that time.
func (ac *Control) finishBatch(id hash, t *token, b *batch, a Answer, at time.Time) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	defer ac.releaseLocked(id, t)
	for _, s := range b.sets {
		delete(t.pending, s.hash)
	}
	if t.batches--; t.batches == 0 {
		t.pending = nil // frees the memory, which an emptied map would keep
	}
	if b.err != nil || len(b.sets) == 0 {
		return
	}
	ac.answered = time.Now()
	a.Unknown = a.Unknown || t.self.isExpired(ac.answered) // Consul's clock may be behind
	if a.Unknown {
		ac.markUnknownLocked(id, time.Now())
	} else {
		t.valid = true
		delete(ac.unknownTokens, id)
	}
	if a.Name != "" {
		t.name = a.Name
	}
	n := 0
	for _, s := range b.sets {
		r := decision{at: at, unknown: a.Unknown, expiryKnown: t.expiryKnown}
		for i := range s.questions {
			if !a.Unknown && a.Allowed[n] {
				r.allowed.set(i)
			}
			n++
		}
		if b.answers[s.hash] = r; !a.Unknown {
			ac.cacheLocked(t, s.hash, r)
		}
	}
}
