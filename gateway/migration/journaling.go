package migration

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/journal"
)

// This file enters the requests that go to Consul into the journal of an adoption: see rules 10 to 12 in README.md.
//
//	a write                          opens an entry before it is sent, and ends the entry when Consul has responded
//	a write from before the move     gets its entry before the response
//	a read that shows a new write    gets an entry before the response, since that write's gateway may have died

// journalTimeout bounds the writes to the journal that go on after their client has left.
const journalTimeout = 5 * time.Second

// An effect is what a request may have done to its keys in Consul, or shown of them.
type effect int

const (
	noEffect      effect = iota // the request was rejected, or shows nothing that the mover could miss
	settledEffect               // the keys may have changed, and the request won't change them any more
	openEffect                  // the request may change the keys at any later time
)

// effectOf returns the effect of a write whose response has this status.
func effectOf(status int) effect {
	switch {
	case status >= http.StatusInternalServerError:
		return openEffect
	case status < http.StatusBadRequest, status == http.StatusNotFound, status == http.StatusConflict:
		return settledEffect
	}
	return noEffect
}

// A journaling is the state of one attempt in the journal.
type journaling struct {
	// spans are the prefixes that the request may change, and the single keys that it may change or show. The prefixes of
	// lists are left out: clients that watch a large folder would otherwise make every pass compare all of it.
	spans  []ownership.Span
	moveID string         // the move whose journal has an entry for the attempt; "" if none has
	open   *journal.Entry // that entry, until Consul has responded
	// effect and shownIndex are known once the response has begun. shownIndex is the X-Consul-Index of a read, or 0.
	effect     effect
	shownIndex uint64
}

func singleKeys(spans []ownership.Span) []ownership.Span {
	return slices.DeleteFunc(slices.Clone(spans), func(s ownership.Span) bool { return s.IsPrefix })
}

// isForwarded reports whether Consul serves some keys of the attempt.
func (a *attempt) isForwarded() bool { return a.InConsul && !a.Refused }

// openEntry enters a write into the journal before it is sent, if its keys are being adopted.
func (a *attempt) openEntry() error {
	moveID := a.view.JournalFor(a.journal.spans)
	if moveID == "" || !a.isForwarded() {
		return nil
	}
	entry, err := a.m.journal.Open(a.requestCtx, moveID, a.journal.spans)
	a.m.noteJournalWrite()
	if err != nil {
		return a.m.cancelUnjournaled(a.requestCtx, moveID, err)
	}
	a.journal.moveID, a.journal.open = moveID, entry
	return nil
}

// noteResponse takes in the beginning of the response. Call it before stillValid.
func (a *attempt) noteResponse(r *http.Request, status int, header http.Header) {
	switch {
	case !a.isForwarded():
	case a.kind == writing:
		a.journal.effect = effectOf(status)
		if status == http.StatusConflict { // a transaction that was rolled back has only shown single keys
			a.journal.spans = singleKeys(a.journal.spans)
		}
		a.closeEntry()
	case effectOf(status) == settledEffect:
		a.journal.effect = settledEffect
		if r.Method == http.MethodGet { // the index of a transaction says nothing about its keys
			a.journal.shownIndex, _ = strconv.ParseUint(header.Get(consulapi.IndexHeader), 10, 64)
		}
	}
}

// noteFailure takes in the error of a write that has ended without a response.
func (a *attempt) noteFailure(err error) {
	if !a.isForwarded() {
		return
	}
	if httpapi.ProblemOf(err).Unknown {
		a.journal.effect = openEffect
	}
	a.closeEntry()
	if view := a.m.follower.Current(); a.lacksEntry(view) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(a.requestCtx), journalTimeout)
		defer cancel()
		_ = a.addEntry(ctx, view.Table.Move) // the client gets err in any case
	}
}

// closeEntry ends the open entry of a write, unless the write may still take effect. If that fails, the entry stays open,
// which only costs the mover some reads.
func (a *attempt) closeEntry() {
	entry := a.journal.open
	a.journal.open = nil
	if entry == nil || a.journal.effect == openEffect {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(a.requestCtx), journalTimeout)
	defer cancel()
	if a.journal.effect == noEffect {
		_ = a.m.journal.Discard(ctx, entry)
	} else {
		_ = a.m.journal.End(ctx, entry, a.journal.spans)
	}
	a.m.noteJournalWrite()
}

// lacksEntry reports whether the response needs an entry in the journal of view's move, and has none.
func (a *attempt) lacksEntry(view *ownership.View) bool {
	move, j := view.Table.Move, a.journal
	if j.effect == noEffect || !move.HasJournal() || move.ID == j.moveID {
		return false
	}
	isOldValue := j.shownIndex != 0 && j.shownIndex <= move.FirstIndex()
	return !isOldValue && view.JournalFor(a.journal.spans) != ""
}

// addEntry enters a request that Consul has served into the journal of a move.
func (a *attempt) addEntry(ctx context.Context, move *ownership.Move) (err error) {
	spans := a.journal.spans
	switch {
	case a.journal.effect == openEffect:
		_, err = a.m.journal.Open(ctx, move.ID, spans)
	case a.journal.shownIndex != 0 && len(spans) == 1:
		err = a.m.journaledReads.once(ctx, fmt.Sprint(move.ID, " ", a.journal.shownIndex, " ", spans[0].Name),
			func(ctx context.Context) error { return a.m.journal.Add(ctx, move.ID, spans) })
	default:
		err = a.m.journal.Add(ctx, move.ID, spans)
	}
	a.m.noteJournalWrite()
	a.journal.moveID = move.ID
	if err != nil {
		return a.m.cancelUnjournaled(ctx, move.ID, err)
	}
	return nil
}

// cancelUnjournaled cancels a move whose journal doesn't take an entry, so that the request can go on without one. It
// returns an error if the request can't.
func (m *Migration) cancelUnjournaled(ctx context.Context, moveID string, cause error) error {
	if ctx.Err() == nil && m.cancelMove(ctx, moveID, "a request can't be entered into its journal", "error", cause) {
		return nil
	}
	return httpapi.WithoutEffect("these keys are moving to ringkv, which can't record the request: ", cause)
}

// maxJournaledReads bounds the memory of a journaledReads.
const maxJournaledReads = 4096

// journaledReads lets all reads that show the same write share one entry.
type journaledReads struct {
	adding singleflight.Group

	mu    sync.Mutex // guards added
	added map[string]bool
}

// once calls add, unless a call with the same name is under way or has recently succeeded.
func (r *journaledReads) once(ctx context.Context, name string, add func(context.Context) error) error {
	_, err, _ := r.adding.Do(name, func() (any, error) {
		r.mu.Lock()
		isAdded := r.added[name]
		r.mu.Unlock()
		if isAdded {
			return nil, nil
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), journalTimeout)
		defer cancel()
		if err := add(ctx); err != nil {
			return nil, err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.added == nil || len(r.added) == maxJournaledReads {
			r.added = map[string]bool{}
		}
		r.added[name] = true
		return nil, nil
	})
	return err
}
