package migration

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/base/poll"
)

// This file keeps requests linearizable while their keys switch stores. A request may reach the old owner at any time,
// however late. So its result counts only if the ownership table still has the same turn for its keys afterwards. The
// turn grows with each switch, so unlike the owner, it also reveals a move to the other store and back.

// A kind is what a request does with its keys.
type kind int

const (
	reading  kind = iota
	blocking      // a read that may wait for a change
	writing
)

// An attempt is one execution of a request, by one view of the ownership table.
type attempt struct {
	ownership.Location // which stores own the request's keys, according to view
	view               *ownership.View
	spans              []ownership.Span
	kind               kind
	m                  *Migration
	journal            journaling

	requestCtx context.Context
	ctx        context.Context    // for a blocking query, this also ends when the keys switch stores
	cancel     context.CancelFunc // ends ctx; nil unless the request is a blocking query

	// restoreErr is the error of the check whether Consul was restored to a snapshot. It fails the request, unless the
	// keys have switched stores meanwhile.
	restoreErr error

	// These fields hold the result of stillValid, which checks the keys' owner again after the store has responded.
	checked bool            // stillValid has been called
	valid   bool            // the keys had not switched stores, and restoreErr was nil
	latest  *ownership.View // the view against which stillValid has checked the owner
	err     error           // why stillValid couldn't tell which store owns the keys; if it could, restoreErr
}

// guard calls run with an attempt that says which stores own the keys, and returns run's result if the keys haven't
// switched stores meanwhile. If they have, a read is repeated, and a write ends with an unknown outcome. guard first
// waits while a move blocks the request. run must not send anything to the client unless attempt.stillValid is true.
func (m *Migration) guard(ctx context.Context, spans []ownership.Span, k kind, run func(*attempt) error) error {
	// A read may start from a view of any age, since it can be repeated. A write needs a current view.
	view := m.follower.Current()
	if k == writing || view.IsProvisional() || view.Holds(spans, false) {
		var err error
		if view, err = m.awaitOpen(ctx, spans, k); err != nil {
			return err
		}
	}
	for range follower.MaxAttempts {
		a := &attempt{Location: view.Locate(spans...), view: view, spans: spans, kind: k, m: m, requestCtx: ctx, ctx: ctx}
		err := a.run(k, run)
		switch {
		case k == writing && !a.checked && isRefusal(err), a.stillValid():
			return err
		case k == writing && a.err != nil:
			return unknownOutcome(httpapi.ProblemOf(a.err).Detail)
		case k == writing:
			return errMoved
		case a.err != nil:
			return a.err
		}
		view = a.latest
	}
	return follower.ErrKeepsMoving
}

// run calls the function run, which serves the request. For a blocking query, it cancels a.ctx if the keys switch
// stores meanwhile.
func (a *attempt) run(k kind, run func(*attempt) error) error {
	if k == blocking {
		a.ctx, a.cancel = context.WithCancel(a.requestCtx)
		defer a.cancel()
		a.m.addBlocked(a)
		defer a.m.removeBlocked(a)
	}
	return run(a)
}

// isRefusal reports whether err, the result of a write, may go to the client without checking the keys' owner again,
// because it claims neither that the write has happened, nor anything about a key's state. That holds for every error
// except a failed condition, such as that of a compare-and-set. The condition may have been evaluated on an old copy,
// if the key has switched stores meanwhile.
func isRefusal(err error) bool {
	return err != nil && httpapi.ProblemOf(err).Outcome != httpapi.PreconditionFailed
}

func unknownOutcome(cause string) error {
	return &httpapi.Problem{Outcome: httpapi.OutcomeUnknown, Unknown: true,
		Detail: cause + ". Read the key to see whether it was written"}
}

var errMoved = unknownOutcome("the key moved between Consul and ringkv during this write")

// stillValid reports whether the keys have stayed with the store that served the request. Call it once that store has
// responded; later calls return the same result. While a mover copies the keys for the last time (its final pass),
// stillValid waits for the move to end, because that pass may have missed the request's write.
func (a *attempt) stillValid() bool {
	if !a.checked {
		a.checked = true
		if a.cancel != nil {
			a.m.removeBlocked(a) // keep a later switch of stores from canceling the query during its response
		}
		if a.awaitSameTurn() {
			a.valid, a.err = a.restoreErr == nil, a.restoreErr
		}
	}
	return a.valid
}

// awaitSameTurn sets a.latest and a.err, and reports whether the keys still have the turn that they had at first. If an
// adoption has begun meanwhile, it enters the request into that move's journal, and reads the ownership table again,
// because the final pass may have begun without that entry.
func (a *attempt) awaitSameTurn() bool {
	for range follower.MaxAttempts {
		a.latest, a.err = a.m.awaitOpen(a.requestCtx, a.spans, reading)
		if a.err != nil || a.latest.Locate(a.spans...).Turn != a.Turn {
			return false
		} else if !a.lacksEntry(a.latest) {
			return true
		}
		if a.err = a.addEntry(a.requestCtx, a.latest.Table.Move); a.err != nil {
			return false
		}
	}
	a.err = follower.ErrKeepsMoving
	return false
}

// awaitOpen waits until no move blocks requests of kind k for the keys in spans, and returns a current view.
func (m *Migration) awaitOpen(ctx context.Context, spans []ownership.Span, k kind) (*ownership.View, error) {
	for {
		began := time.Now()
		view, err := m.follower.ReadFor(ctx, spans...)
		switch {
		case err != nil:
			return nil, err
		case !view.Holds(spans, k == writing):
			return view, nil
		case view.IsOverdue(began): // the read of the ownership table has failed to cancel the overdue move
			return nil, httpapi.NotReadyf("a move of this folder is overdue, and can't be cancelled because " +
				"the nodes don't take writes: see ringkv status")
		}
		poll.Await(ctx, min(follower.RetryInterval, view.Table.Move.Hold.Duration-time.Since(view.HeldSince)), view.Replaced)
	}
}

// checkWritten returns an error if a write that ringkv has stored must not be acknowledged, because its keys may have
// become Consul's meanwhile. A write outside this process's -from-consul may have begun without Migration.guard, and
// then this is the only check of its owner after the write. While this process's lease of the ownership table is valid
// and no move concerns the keys, the check needs no round trip.
func (m *Migration) checkWritten(ctx context.Context, s ownership.Span) error {
	if err := m.follower.AwaitLease(ctx); err != nil {
		return unknownOutcome(httpapi.ProblemOf(err).Detail)
	}
	view := m.follower.Current()
	if view.IsPinned(s.Name) { // a gateway of 0.13 has added the pin during the write
		return errMoved
	}
	if !view.NeedsGuard(s) || view.Flags.FromConsul.Contain(s.Name) {
		return nil
	}
	// If the keys are moving, a valid lease isn't enough, so read the ownership table. The mover waits only for the
	// leases that began before the move did. So it may have begun its final pass during this lease, and missed the
	// write.
	if view.Locate(s).Moving {
		var err error
		if view, err = m.follower.Read(ctx); err != nil {
			return unknownOutcome(httpapi.ProblemOf(err).Detail)
		}
	}
	if view.Entering || view.Locate(s).Refused || view.Holds([]ownership.Span{s}, false) {
		return errMoved
	}
	return nil
}

// checkStillOwned returns an error if some keys of s have become Consul's. It is for requests that went straight to the
// nodes, because ringkv owned all their keys when they began.
func (m *Migration) checkStillOwned(ctx context.Context, s ownership.Span) error {
	if view, err := m.View(ctx); err != nil || !view.NeedsGuard(s) {
		return err
	}
	return m.guard(ctx, []ownership.Span{s}, reading, func(a *attempt) error { return refusalFor(a.Location) })
}

var errWithoutFlag = httpapi.NotSupported.WithDetail("these keys are in Consul: ask a gateway whose -from-consul " +
	"names them. To end the migration, run ringkv adopt there, or ringkv adopt -no-copy -all to leave them behind. " +
	"ringkv folders shows what is left")

// refusalFor returns the error for keys that this process can't serve, because their owner is unknown, or is Consul
// although -from-consul lacks them. It returns nil if at has no such keys.
func refusalFor(at ownership.Location) error {
	switch {
	case at.Lost:
		return httpapi.ErrOwnerUnknown
	case at.Refused:
		return errWithoutFlag
	}
	return nil
}

// addBlocked registers a blocking query, so that it is canceled when its keys switch stores. Otherwise it would go on
// waiting at the old store, where the keys never change again.
func (m *Migration) addBlocked(a *attempt) {
	m.blockedMu.Lock()
	defer m.blockedMu.Unlock()
	m.blocked[a] = struct{}{}
	a.endIfSwitched(m.follower.Current())
}

func (m *Migration) removeBlocked(a *attempt) {
	m.blockedMu.Lock()
	defer m.blockedMu.Unlock()
	delete(m.blocked, a)
}

// wakeSwitched ends the blocking queries whose keys have switched stores, according to a new view.
func (m *Migration) wakeSwitched(view *ownership.View) {
	m.blockedMu.Lock()
	defer m.blockedMu.Unlock()
	for a := range m.blocked {
		a.endIfSwitched(view)
	}
}

func (a *attempt) endIfSwitched(view *ownership.View) {
	if view.Locate(a.spans...).Turn != a.Turn {
		a.cancel()
	}
}

// guardHTTP runs an HTTP handler under Migration.guard. The handler's response reaches the client only if the keys
// haven't switched stores meanwhile. writtenPrefixes are the prefixes among spans that the request may change.
func (m *Migration) guardHTTP(w http.ResponseWriter, r *http.Request, spans, writtenPrefixes []ownership.Span, k kind,
	serve func(*attempt, *guardedWriter, *http.Request) error) error {
	if _, err := m.router.ValidGuard(r); err != nil {
		return err
	}
	var last *guardedWriter
	err := m.guard(r.Context(), spans, k, func(a *attempt) error {
		// Copy the request only for a blocking query, which needs a context that ends when its keys switch stores.
		// Other handlers must get the original request, because the router later inspects the original to see whether
		// its body was read.
		in := r
		if k == blocking {
			in = r.WithContext(a.ctx)
		}
		last = &guardedWriter{ResponseWriter: w, attempt: a, request: r, kind: k, header: http.Header{}}
		if a.isForwarded() {
			a.journal.spans = append(singleKeys(spans), writtenPrefixes...)
		}
		if k != writing {
			return serve(a, last, in)
		}
		if err := a.openEntry(); err != nil {
			return err
		}
		err := serve(a, last, in)
		if err != nil && !last.begun {
			a.noteFailure(err)
		}
		return err
	})
	// If the handler has set headers but written no response, pass the headers on. The router then writes the response.
	if last != nil && last.attempt.valid && !last.begun {
		maps.Copy(w.Header(), last.header)
	}
	return err
}

// A guardedWriter passes a response on to the client if the request's keys haven't switched stores, and discards it
// otherwise.
type guardedWriter struct {
	http.ResponseWriter
	attempt *attempt
	request *http.Request
	kind    kind
	header  http.Header
	begun   bool // the handler has begun its response
	status  int  // the status that was sent to the client; 0 if the response is discarded
}

var errDiscarded = errors.New("the response is not needed any more")

func (g *guardedWriter) Header() http.Header { return g.header }

func (g *guardedWriter) WriteHeader(status int) {
	// Before a response about a released folder, check that Consul wasn't restored to a snapshot. Skip that if the
	// status says that Consul is overloaded or has failed: the check would fail too, and hide Consul's error from the
	// client.
	if a := g.attempt; !g.begun && a.Released && status < http.StatusTooManyRequests {
		a.restoreErr = a.m.checkConsulNotRestored(a.requestCtx, g.request, g.kind)
	}
	if !g.begun {
		g.attempt.noteResponse(g.request, status, g.header)
	}
	if !g.begun && g.attempt.stillValid() {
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
	if !g.attempt.stillValid() {
		return 0, errDiscarded
	}
	return g.ResponseWriter.Write(b)
}

// Written tells httpapi.Begun whether the response has begun.
func (g *guardedWriter) Written() bool { return g.begun }

// Unwrap lets http.ResponseController reach the connection, on which handlers set read deadlines.
func (g *guardedWriter) Unwrap() http.ResponseWriter { return g.ResponseWriter }

// checkConsulNotRestored is called after Consul has responded about a released folder. If Consul was restored to a
// snapshot from before the release, it makes the folder's owner unknown. For a stale read, the check is a stale read
// too, so that the request doesn't need Consul's leader.
func (m *Migration) checkConsulNotRestored(ctx context.Context, r *http.Request, k kind) error {
	if m.isForOtherDatacenter(r) {
		// Another datacenter's Consul has answered the request, so a restore of this datacenter's Consul doesn't affect
		// the response.
		return nil
	}
	query := r.URL.Query()
	return m.follower.CheckConsulNotRestored(ctx, k != writing && (query.Has("stale") || query.Has("max_stale")))
}
