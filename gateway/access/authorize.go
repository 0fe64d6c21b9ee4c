package access

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"
)

// AtOnce is how many questions go to Consul in one call: so many operations has a transaction.
const AtOnce = 128

const (
	maxNames     = 64 << 10               // bytes of the keys in them: Consul takes 512 KiB of JSON
	maxCalls     = 4                      // to Consul at a time
	maxNewcomers = 2                      // of these. Otherwise made-up tokens would hold up everybody
	patience     = 2 * time.Second        // for an answer, and as long for a turn to ask
	grace        = 250 * time.Millisecond // for one that only renews what is known
)

// A set is questions whose answers are remembered together. The hash stands for them.
type set struct {
	hash
	questions []Question
}

// A batch is questions about one token that go to Consul together. While it is asked, others gather
// in the next batch.
type batch struct {
	sets []set
	size int // questions in them

	done    chan struct{} // closed once what follows is set
	answers map[hash]right
	err     error
}

// ask returns the answers to a set of questions, from Consul if they aren't known, or too old. If
// Consul gives no new ones, the old ones may stand in: see standsIn.
func (c Client) ask(ctx context.Context, s set) (right, error) {
	last, fresh := c.control.lookUp(c.id, s.hash)
	if fresh {
		return last, nil
	}
	why := errNotKnown
	if c.control.outage.Load() == nil {
		wait, holds := 2*patience, c.control.standsIn(last)
		if holds {
			wait = grace
		}
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		t, b, first := c.control.join(c.id, s)
		switch {
		case first && holds:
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
			}
		case <-ctx.Done():
		}
	}
	if last, fresh = c.control.lookUp(c.id, s.hash); fresh || c.control.standsIn(last) {
		return last, nil
	}
	return last, why
}

// join returns the batch that asks about a set. If there is none, it adds the set to the batch that
// goes to Consul next. Whoever is first in one has to send it.
func (ac *Control) join(id hash, s set) (t *token, b *batch, first bool) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t = ac.tokens[id]; t == nil {
		t = &token{rights: map[hash]right{}, turn: semaphore.NewWeighted(1)}
		ac.tokens[id] = t
	}
	if b = t.asked[s.hash]; b != nil {
		return t, b, false
	}
	b = t.next
	if first = b == nil || b.size+len(s.questions) > AtOnce; first {
		b = &batch{done: make(chan struct{}), answers: map[hash]right{}}
		t.next = b
		t.batches++
	}
	if t.asked == nil {
		t.asked = map[hash]*batch{}
	}
	t.asked[s.hash] = b
	b.sets, b.size = append(b.sets, s), b.size+len(s.questions)
	return t, b, first
}

// send asks Consul the questions of a batch. Others wait for the answer: it goes on without the
// client.
//
// The call has its own time. If it shared that with the wait for a turn, each call behind a long
// queue would begin at the last moment and be cut off, and no question would be answered at all.
func (c Client) send(ctx context.Context, t *token, b *batch) {
	ac := c.control
	ctx = context.WithoutCancel(ctx)
	defer close(b.done)
	turns := []*semaphore.Weighted{t.turn, ac.calls}
	if !ac.isValid(t) {
		turns = []*semaphore.Weighted{t.turn, ac.newcomers, ac.calls}
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, turn := range turns {
		if turn.Acquire(waiting, 1) != nil {
			b.err = ac.noTurn()
			break
		}
		defer turn.Release(1)
	}
	questions := ac.begin(c.id, t, b)
	var a Answer
	if b.err == nil && len(questions) > 0 {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if a, b.err = ac.Consul.Ask(ctx, c.token, questions); b.err != nil {
			ac.complain("Consul gave no answer about a client's token", "error", b.err)
		} else if !a.Unknown {
			c.learnExpiry(ctx, t)
		}
		if a.Strange != "" {
			ac.complain("Consul answers in words that are unknown here, which count as a refusal",
				"answer", a.Strange)
		}
	}
	ac.end(c.id, t, b, a)
	if b.err != nil && b.err != errBusy {
		select {
		case ac.failed <- struct{}{}:
		default: // Run knows already
		}
	}
}

// complain logs a warning about Consul's answers, once a minute at most.
func (ac *Control) complain(text string, args ...any) {
	ac.complaints.Do(func() { ac.Log.Warn(text, args...) })
}

// noTurn returns the error of a batch that has waited for its turn in vain. That is overload if
// Consul has answered others meanwhile.
func (ac *Control) noTurn() error {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if time.Since(ac.answered) >= patience {
		return errNotKnown
	}
	ac.callLimit.Reached()
	return errBusy
}

// begin closes a batch, and returns its questions. Some may have been answered since they were put.
func (ac *Control) begin(id hash, t *token, b *batch) (questions []Question) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t.next == b {
		t.next = nil
	}
	b.sets = slices.DeleteFunc(b.sets, func(s set) bool {
		r, fresh := ac.lookUpLocked(id, s.hash)
		if fresh {
			b.answers[s.hash] = r
			delete(t.asked, s.hash)
		}
		return fresh
	})
	for _, s := range b.sets {
		questions = append(questions, s.questions...)
	}
	return questions
}

// end keeps the answers to what begin returned.
func (ac *Control) end(id hash, t *token, b *batch, a Answer) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	defer ac.releaseLocked(id, t)
	for _, s := range b.sets {
		delete(t.asked, s.hash)
	}
	if t.batches--; t.batches == 0 {
		t.asked = nil // a map never shrinks
	}
	if b.err != nil || len(b.sets) == 0 {
		return
	}
	now := time.Now()
	ac.answered = now
	if a.Unknown {
		ac.forgetLocked(id, t)
	} else {
		t.valid = true
		delete(ac.strangers, id)
	}
	if a.Name != "" {
		t.name = a.Name
	}
	n := 0
	for _, s := range b.sets {
		r := right{at: now, unknown: a.Unknown, expiryKnown: t.expiryKnown}
		for i := range s.questions {
			if !a.Unknown && a.Allowed[n] {
				r.allowed.set(i)
			}
			n++
		}
		if b.answers[s.hash] = r; !a.Unknown {
			ac.keepLocked(t, s.hash, r)
		}
	}
}
