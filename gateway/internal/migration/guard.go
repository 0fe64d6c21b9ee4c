package migration

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/poll"
)

// This file keeps requests linearizable across a switch. A request may reach the old owner at any
// time, however late. So its result counts only if the table still has the same turn afterwards.

// A kind is what a request does with its keys.
type kind int

const (
	reading  kind = iota
	blocking      // a read that may wait for a change
	writing
)

// maxAttempts bounds how often a read is repeated. Each repeat takes a switch of its keys.
const maxAttempts = 10

// An attempt is one execution of a request, under one layout.
type attempt struct {
	location
	layout *layout
	ctx    context.Context // for a blocking query, it also ends when its keys switch

	m      *Migration
	spans  []span
	parent context.Context
	cancel context.CancelFunc // ends ctx; nil unless the attempt is in Migration.blocked

	snapshotErr error // the result of checkReleased, which counts only if the keys are still Consul's

	checked bool
	valid   bool    // the check found the same turn
	latest  *layout // what the check read
	err     error   // why the check failed
}

// guard calls run with the present location of the keys, and returns its result if that stands. If
// the keys have switched meanwhile, a read is repeated, and a write has an unknown outcome. run must
// not pass anything on to the client unless attempt.stands says so.
func (m *Migration) guard(ctx context.Context, spans []span, k kind, run func(*attempt) error) error {
	// A read may start from any earlier layout, since it can be repeated. But a loss and a restore keep the turn.
	l := m.last.Load()
	if l == nil || k == writing || l.lost || l.fromCopy || l.holds(spans, k) {
		var err error
		if l, err = m.await(ctx, spans, k); err != nil {
			return err
		}
	}
	for range maxAttempts {
		a := &attempt{location: l.locate(spans), layout: l, ctx: ctx, m: m, spans: spans, parent: ctx}
		err := a.run(k, run)
		switch {
		case k == writing && !a.checked && isRefusal(err), a.stands():
			return err
		case k == writing && a.err != nil:
			return unknownOutcome(httpapi.ProblemOf(a.err).Detail)
		case k == writing:
			return errMoved
		case a.err != nil:
			return a.err
		}
		l = a.latest
	}
	return errKeepsMoving
}

var errKeepsMoving = notReady("these keys keep moving between Consul and ringkv: try again")

func (a *attempt) run(k kind, run func(*attempt) error) error {
	if k == blocking {
		a.ctx, a.cancel = context.WithCancel(a.parent)
		defer a.cancel()
		a.m.block(a)
		defer a.m.unblock(a)
	}
	return run(a)
}

// isRefusal reports whether err claims neither that a write happened, nor anything about its key.
func isRefusal(err error) bool {
	return err != nil && httpapi.ProblemOf(err).Outcome != httpapi.PreconditionFailed
}

func unknownOutcome(cause string) error {
	return &httpapi.Problem{Outcome: httpapi.OutcomeUnknown, Unknown: true,
		Detail: cause + ". Read the key to see whether it was written"}
}

var errMoved = unknownOutcome("the key moved between Consul and ringkv during this write")

// checkWritten follows a write, which may have begun without a guard if it is outside this program's -from-consul. As a
// rule it costs no round trip: see lease.go.
func (m *Migration) checkWritten(ctx context.Context, s span) error {
	if err := m.awaitLease(ctx); err != nil {
		return unknownOutcome(httpapi.ProblemOf(err).Detail)
	}
	if !m.covers(s) || inAny(m.Folders, s.name) {
		return nil
	}
	l, spans := m.last.Load(), []span{s}
	if l != nil && l.locate(spans).moving { // the mover doesn't wait for leases that began after its claim
		var err error
		if l, err = m.read(ctx); err != nil {
			return unknownOutcome(httpapi.ProblemOf(err).Detail)
		}
	}
	if l == nil || l.locate(spans).refused || l.holds(spans, reading) {
		return errMoved
	}
	return nil
}

// stands reports whether the keys still have the owner that the attempt used. Call it once the store
// has responded. It waits while a mover makes its last copy, which may have missed the attempt.
func (a *attempt) stands() bool {
	if !a.checked {
		a.checked = true
		if a.cancel != nil { // a later switch must not cut off a response that stands
			a.m.unblock(a)
		}
		a.latest, a.err = a.m.await(a.parent, a.spans, reading)
		if a.err == nil && a.latest.locate(a.spans).turn == a.turn {
			a.valid, a.err = a.snapshotErr == nil, a.snapshotErr
		}
	}
	return a.valid
}

// await returns the current layout as soon as no move holds this kind of request.
func (m *Migration) await(ctx context.Context, spans []span, k kind) (*layout, error) {
	for {
		began := time.Now()
		l, err := m.read(ctx)
		switch {
		case err != nil:
			return nil, err
		case !l.holds(spans, k):
			return l, nil
		case l.overdue(began): // the read has tried to cancel the move
			return nil, notReady("a move of this folder is overdue, and can't be cancelled because " +
				"the nodes don't take writes: see ringkv status")
		}
		poll.Await(ctx, min(retryInterval, l.move.Hold.Duration-time.Since(l.heldSince)), l.replaced)
	}
}

// holds reports whether the move keeps this kind of request waiting.
func (l *layout) holds(spans []span, k kind) bool {
	return l.move != nil && (l.move.Step == closed || l.move.Step == draining && k == writing) &&
		l.locate(spans).moving
}

// block has a switch of its keys end the attempt. The old owner would never report another change.
func (m *Migration) block(a *attempt) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.blocked[a] = struct{}{}
	a.endIfSwitched(m.last.Load())
}

func (m *Migration) unblock(a *attempt) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.blocked, a)
}

// wake ends the blocking queries whose keys have another owner in l.
func (m *Migration) wake(l *layout) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for a := range m.blocked {
		a.endIfSwitched(l)
	}
}

func (a *attempt) endIfSwitched(l *layout) {
	if l.locate(a.spans).turn != a.turn {
		a.cancel()
	}
}

// guardHTTP is guard for a handler, whose response is held back until it is known to stand.
func (m *Migration) guardHTTP(w http.ResponseWriter, r *http.Request, spans []span, k kind,
	serve func(*attempt, *guardedWriter, *http.Request) error) error {
	if _, err := m.Router.ValidClient(r); err != nil {
		return err
	}
	var last *guardedWriter
	err := m.guard(r.Context(), spans, k, func(a *attempt) error {
		in := r // a write needs the original, in which the router sees whether the body was read
		if k == blocking {
			in = r.WithContext(a.ctx)
		}
		last = &guardedWriter{ResponseWriter: w, attempt: a, request: r, kind: k, header: http.Header{}}
		return serve(a, last, in)
	})
	if last != nil && last.attempt.valid && !last.begun { // the router responds, with the handler's headers
		maps.Copy(w.Header(), last.header)
	}
	return err
}

// A guardedWriter passes a response on if its attempt stands, and discards it otherwise.
type guardedWriter struct {
	http.ResponseWriter
	attempt *attempt
	request *http.Request
	kind    kind
	header  http.Header
	begun   bool
	status  int // the status that the client has got
}

var errDiscarded = errors.New("the response is not needed any more")

func (g *guardedWriter) Header() http.Header { return g.header }

func (g *guardedWriter) WriteHeader(status int) {
	// If Consul is overloaded or has failed, the client has to learn that, and the check would fail too.
	if a := g.attempt; !g.begun && a.released && status < http.StatusTooManyRequests {
		a.snapshotErr = a.m.checkReleased(a.parent, g.request, g.kind)
	}
	if !g.begun && g.attempt.stands() {
		maps.Copy(g.ResponseWriter.Header(), g.header)
		g.header = g.ResponseWriter.Header()
		g.ResponseWriter.WriteHeader(status)
		g.status = status
	}
	g.begun = true
}

func (g *guardedWriter) Write(b []byte) (int, error) {
	if !g.begun {
		g.WriteHeader(http.StatusOK)
	}
	if !g.attempt.stands() {
		return 0, errDiscarded
	}
	return g.ResponseWriter.Write(b)
}

// Written is for httpapi.Begun.
func (g *guardedWriter) Written() bool { return g.begun }

// Unwrap is for http.ResponseController, by which handlers set read deadlines.
func (g *guardedWriter) Unwrap() http.ResponseWriter { return g.ResponseWriter }
