package canary

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/reason"
	"ringkv/gateway/formats/rollout"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file keeps the journal of the last rollouts. One that doesn't pass changes no key, so history has no trace of it.
// Each start and end also goes into the gateway's log, which outlasts the journal.

const (
	journalKey = plansPrefix + "journal"
	// maxJournal is the size of the journal in bytes. It is written anew for each wave.
	maxJournal = 128 << 10
	// maxJournalKeys is how many of a rollout's keys the journal names.
	maxJournalKeys = 20
	// journalTimeout is how long the journal may delay a rollout, or its abort. The same goes for the name of a token.
	journalTimeout = 2 * time.Second
)

// A journal is the value of journalKey. An erasure would take any other JSON than an object for a damaged plan.
type journal struct {
	Rollouts []rollout.Ended `json:"rollouts"` // oldest first. Those without an outcome are running, or have lapsed
}

// actorOf returns who has sent a request, and why.
func (h handlers) actorOf(r *http.Request) rollout.Actor {
	actor := rollout.Actor{Client: httpapi.ClientAddress(r), Reason: reason.Decode(httpapi.HeaderReason.In(r.Header))}
	if h.router.Access != nil {
		ctx, cancel := context.WithTimeout(r.Context(), journalTimeout)
		defer cancel()
		// Without Consul's answer, the address has to do.
		actor.Accessor, actor.Description, _ = h.router.Access.Describe(ctx, httpapi.TokenOf(r))
		actor.Description = reason.Shorten(actor.Description, reason.MaxSize)
	}
	return actor
}

// noteBegin adds a rollout to the journal.
func (h handlers) noteBegin(r *http.Request, id string, p storedPlan) {
	begun := rollout.Ended{ID: id, Folder: p.Folder, Service: reason.Shorten(p.Service, reason.MaxSize),
		Machines: len(p.Machines), KeyCount: len(p.Changes), Began: p.Began, BegunBy: h.actorOf(r)}
	for _, c := range p.Changes[:min(len(p.Changes), maxJournalKeys)] {
		begun.Keys = append(begun.Keys, c.Key)
	}
	h.log.Info("a rollout has begun", "id", id, "folder", p.Folder, "service", begun.Service, "keys", begun.Keys,
		"key_count", begun.KeyCount, "by", begun.BegunBy.String(), "reason", begun.BegunBy.Reason)
	h.changeJournal(r.Context(), func(j *journal) { j.Rollouts = append(j.Rollouts, begun) })
}

// noteProgress changes a rollout in the journal, unless later ones have evicted it.
func (h handlers) noteProgress(ctx context.Context, id string, change func(*rollout.Ended)) {
	h.changeJournal(ctx, func(j *journal) {
		if i := slices.IndexFunc(j.Rollouts, func(e rollout.Ended) bool { return e.ID == id }); i >= 0 {
			change(&j.Rollouts[i])
		}
	})
}

// changeJournal only logs a failure, since nothing may keep a rollout from being aborted.
func (h handlers) changeJournal(ctx context.Context, change func(*journal)) {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()
	_, _, err := h.store.Change(ctx, journalKey, func(held record.Record) *record.Record {
		var j journal
		_ = json.Unmarshal(held.Value, &j) // there is no value at first
		change(&j)
		return &record.Record{Key: journalKey, Value: j.encode()}
	})
	if err != nil {
		h.log.Warn("can't record a step of a rollout, so ringkv rollouts -ended won't show it", "error", err)
	}
}

// encode leaves out the oldest rollouts until the rest fits.
func (j journal) encode() []byte {
	for {
		value, _ := json.Marshal(j) // never fails for this type
		if len(value) <= maxJournal || len(j.Rollouts) <= 1 {
			return value
		}
		j.Rollouts = j.Rollouts[1:]
	}
}

func (h handlers) listEnded(w http.ResponseWriter, r *http.Request) error {
	client, err := h.router.ValidGuard(r)
	if err != nil {
		return err
	}
	ended, err := h.endedRollouts(r.Context(), client)
	if err != nil {
		return err
	}
	return httpapi.JSON(w, http.StatusOK, ended)
}

// endedRollouts returns the rollouts of the journal that aren't running, as far as a client may know of them.
func (h handlers) endedRollouts(ctx context.Context, client authz.Client) ([]rollout.Ended, error) {
	rec, err := h.store.Get(ctx, journalKey, coordinator.ReadOptions{})
	if err != nil {
		return nil, err
	}
	var j journal
	if err := json.Unmarshal(rec.Value, &j); err != nil && rec.Exists() {
		return nil, fmt.Errorf("decode the journal of rollouts: %w", err)
	}
	table, err := h.refresh(ctx) // a rollout enters the table before the journal
	if err != nil {
		return nil, err
	}
	ended := []rollout.Ended{}
	for _, e := range j.Rollouts {
		if slices.ContainsFunc(table, func(r running) bool { return r.ID == e.ID }) {
			continue
		}
		isKnown, err := mayKnow(ctx, client, e.Folder, e.Keys)
		if err != nil {
			return nil, err
		} else if !isKnown {
			continue
		}
		if err := hideUnreadable(ctx, client, &e); err != nil {
			return nil, err
		}
		e.Outcome = cmp.Or(e.Outcome, rollout.Lapsed)
		ended = append(ended, e)
	}
	return ended, nil
}

// hideUnreadable removes the keys that a client may not list. As in the log, authors and reasons are for those who may
// read a key of the change.
func hideUnreadable(ctx context.Context, client authz.Client, e *rollout.Ended) error {
	readable, err := client.Readable(ctx, e.Keys)
	if err != nil {
		return err
	}
	if len(readable) == 0 {
		e.BegunBy, e.AbortedBy = rollout.Actor{}, rollout.Actor{}
	}
	listable, err := client.Listable(ctx, e.Keys)
	e.Keys = slices.Sorted(maps.Keys(listable))
	return err
}

var errEnded = httpapi.Conflict.WithDetail("no such rollout is running in this folder. ringkv rollouts -ended says how " +
	"the last ones have ended")

// explainEnd returns the error for a request about a rollout that isn't running.
func (h handlers) explainEnd(ctx context.Context, client authz.Client, folder, id string) error {
	ended, _ := h.endedRollouts(ctx, client) // errEnded is true in any case
	i := slices.IndexFunc(ended, func(e rollout.Ended) bool { return e.ID == id && e.Folder == folder })
	if i < 0 {
		return errEnded
	}
	return httpapi.Conflict.WithDetail("the rollout " + ended[i].HowItEnded())
}
