package canary

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/planview"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/accesslog"
	"ringkv/hashring/base/reqtrace"
)

const (
	route = "/rollouts/"

	maxPlan    = 2 << 20 // bytes of a plan as JSON, which every gateway keeps in memory
	maxRunning = 32
	// renewEvery is how often a lease is written at most, since each write of the table goes to all gateways.
	renewEvery = 5 * time.Second
)

// An OwnerCheck returns an error if Consul has some keys of a folder, as migration.Migration.Owned does.
type OwnerCheck = func(ctx context.Context, folder string) (turn int, changed <-chan struct{}, err error)

type handlers struct {
	*Server
	router *httpapi.Router
	apply  *apply.Server
	owned  OwnerCheck
	consul consulapi.Sender
	log    *slog.Logger
}

// Mount adds /rollouts to r, and sets r.AsMachine. owned and consul are nil in a cluster without Consul.
func (s *Server) Mount(r *httpapi.Router, changes *apply.Server, owned OwnerCheck, consul consulapi.Sender, log *slog.Logger) {
	h := handlers{s, r, changes, owned, consul, log}
	r.AsMachine = h.storeFor
	r.Get(strings.TrimSuffix(route, "/"), h.list)
	r.Get("/ended-rollouts", h.listEnded)
	r.Handle(http.MethodPost, route, h.begin)
	r.Handle(http.MethodPut, route, h.renew)
	r.Handle(http.MethodDelete, route, h.end)
}

// begin stores a plan for a client that could apply it, and adds it to the table.
func (h handlers) begin(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	folder, dryRun, err := apply.ParseURL(r, apply.Route{Path: route})
	if err != nil {
		return err
	}
	p, err := h.readPlan(w, r, folder)
	if err != nil {
		return err
	}
	table, err := h.refresh(ctx)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(table, func(r running) bool {
		return strings.HasPrefix(r.Folder, folder) || strings.HasPrefix(folder, r.Folder)
	}):
		return httpapi.Conflict.WithDetail(fmt.Sprintf("another rollout is running in this folder, above it or below "+
			"it: see ringkv rollouts. If its command has died, it ends within %v", rollout.Lease))
	case len(table) >= maxRunning:
		return httpapi.Conflict.WithDetail(fmt.Sprint(maxRunning, " rollouts are running: wait for one to end"))
	case dryRun:
		status := p.status(entry{})
		if status.Earlier, err = h.earlierAttempts(ctx, p); err != nil {
			return err
		}
		return httpapi.JSON(w, http.StatusOK, status)
	}
	added := entry{ID: strings.ToLower(rand.Text()[:12]), Until: p.Began.Add(rollout.Lease)}
	if err := h.storePlan(ctx, added.ID, p); err != nil {
		return err
	}
	if err := h.changeTable(ctx, func(entries []entry) ([]entry, error) {
		for _, e := range entries {
			if !slices.ContainsFunc(table, func(r running) bool { return r.ID == e.ID }) { // its folder may overlap
				return nil, httpapi.Overloaded.WithDetail("another rollout has begun at the same moment: try again")
			}
		}
		return append(entries, added), nil
	}); err != nil {
		return err
	}
	h.noteBegin(r, added.ID, p)
	return httpapi.JSON(w, http.StatusOK, p.status(added))
}

// readPlan returns the plan in the body of a request, unless /apply/ would refuse its change.
func (h handlers) readPlan(w http.ResponseWriter, r *http.Request, folder string) (p storedPlan, _ error) {
	client, err := h.router.ValidGuard(r)
	if err != nil {
		return p, err
	}
	memory := h.router.Values().OpenFor(r.Context())
	defer memory.Close()
	body, err := h.router.Values().ReadInto(memory, w, r, maxPlan)
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.ValueTooLarge {
		return p, httpapi.ValueTooLarge.WithDetail("the plan of a rollout has at most 2 MiB, with its values in " +
			"base64: roll out fewer keys at a time")
	} else if err != nil {
		return p, err
	}
	var sent rollout.Plan
	var changes []changeset.Change
	if err = json.Unmarshal(body, &sent); err == nil {
		changes, err = changeset.Decode(sent.Change)
	}
	if err != nil {
		return p, httpapi.BadRequest.WithDetail(`the body must be a plan, whose "change" is as for /apply/: ` + err.Error())
	} else if sent.Service == "" || len(sent.Waves) == 0 || len(sent.Waves) > len(sent.Machines) || len(changes) == 0 ||
		slices.ContainsFunc(changes, func(c changeset.Change) bool { return c.Check || c.HasMetadata() }) {
		return p, httpapi.BadRequest.WithDetail(
			`a plan needs "service", "machines", "waves", and a "change" that has only values and deletions`)
	}
	accesslog.NoteChanges(r.Context(), changes)
	if err := h.checkOwned(r.Context(), folder); err != nil {
		return p, err
	}
	kept, err := h.apply.Preview(r.Context(), client, folder, changes)
	if err != nil {
		return p, err
	}
	p.description = description{folder, sent.Service, sent.Machines, sent.Waves, h.now().UTC(), sent.Warnings}
	for i, c := range changes {
		p.Changes = append(p.Changes, planview.Change{Replaces: c.Version, Key: c.Key, Value: c.Value,
			Type: []byte(kept[i].Type), Flags: kept[i].Flags, Created: kept[i].Created, Deleted: c.Delete})
	}
	return p, nil
}

func (h handlers) checkOwned(ctx context.Context, folder string) (err error) {
	if h.owned != nil {
		_, _, err = h.owned(ctx, folder)
	}
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.NotSupported {
		return httpapi.NotSupported.WithDetail("a rollout needs a folder that is wholly ringkv's, and keys of this one " +
			"are in Consul: see ringkv folders and ringkv status")
	}
	return err
}

// visible returns the sender of a request, and the rollouts of which it may know.
func (h handlers) visible(r *http.Request) (client authz.Client, visible []running, err error) {
	if client, err = h.router.ValidGuard(r); err != nil {
		return client, nil, err
	}
	table, err := h.refresh(r.Context())
	for i := 0; i < len(table) && err == nil; i++ {
		var known bool
		if known, err = mayKnow(r.Context(), client, table[i].Folder, table[i].keys); known {
			visible = append(visible, table[i])
		}
	}
	return client, visible, err
}

func (h handlers) list(w http.ResponseWriter, r *http.Request) error {
	client, table, err := h.visible(r)
	if err != nil {
		return err
	}
	var withMachines bool // only on request, so that the list doesn't depend on Consul's catalog
	if err := httpapi.ParseFlag(r.URL.Query(), "machines", &withMachines); err != nil {
		return err
	}
	all := []rollout.Status{}
	for _, e := range table {
		status := e.status(e.entry)
		readable, err := client.Listable(r.Context(), e.keys)
		if err != nil {
			return err
		}
		status.Keys = slices.Sorted(maps.Keys(readable))
		if withMachines {
			reached, err := h.reachedMachines(r, client, e)
			if err != nil {
				return err
			}
			status.ReachedMachines = append([]string{}, reached...) // an empty list is sent, too
		}
		all = append(all, status)
	}
	return httpapi.JSON(w, http.StatusOK, all)
}

// find returns the rollout of a request's folder, provided that the client may write all of its keys.
func (h handlers) find(r *http.Request, id string) (running, error) {
	client, table, err := h.visible(r)
	i := slices.IndexFunc(table, func(e running) bool {
		return e.Folder == r.URL.Path[len(route):] && e.ID == cmp.Or(id, e.ID)
	})
	if err != nil {
		return running{}, err
	} else if i < 0 {
		return running{}, h.explainEnd(r.Context(), client, r.URL.Path[len(route):], id)
	}
	accesslog.NoteWrites(r.Context(), table[i].keys)
	keys, err := client.Keys(r.Context(), authz.Write, table[i].keys)
	if slices.ContainsFunc(keys, authz.Key.Denied) { // the client may not even read the key, so it isn't named
		err = httpapi.Forbidden.WithDetail("this needs a Consul token with key:write on all keys that the rollout changes")
	}
	return table[i], err
}

// renew stores a rollout's progress, and renews its lease.
func (h handlers) renew(w http.ResponseWriter, r *http.Request) error {
	id := r.URL.Query().Get("id")
	e, err := h.find(r, id)
	if err != nil {
		return err
	}
	var to rollout.Progress
	if json.NewDecoder(io.LimitReader(reqtrace.FromClient(r.Context(), r.Body), 1<<10)).Decode(&to) != nil || id == "" ||
		to.Held < 0 || to.Held > to.Reached || to.Reached > len(e.Machines) {
		return httpapi.BadRequest.WithDetail(`this needs ?id, and numbers of machines such as {"reached":2,"held":1}`)
	} else if h.now().Sub(e.Began) > maxAge {
		return httpapi.Conflict.WithDetail("a rollout may take a day at most: use fewer waves, or a shorter hold")
	}
	if to.Reached > e.Reached || (to.Passed && !e.Passed) {
		if err := h.noteAttempt(r.Context(), e.plan, to); err != nil {
			return err
		}
		h.noteProgress(r.Context(), id, func(noted *rollout.Ended) { noted.Reached = max(noted.Reached, to.Reached) })
	}
	if until := h.now().UTC().Add(rollout.Lease); to != e.Progress || until.Sub(e.Until) >= renewEvery {
		err = h.changeEntry(r.Context(), id, func(stored *entry) error {
			stored.Reached, stored.Held = max(stored.Reached, to.Reached), max(stored.Held, to.Held)
			stored.Passed, stored.Until = stored.Passed || to.Passed, until
			e.entry = *stored
			return nil
		})
	}
	if errors.Is(err, errEnded) { // an abort has come in between
		_, err = h.find(r, id)
		return cmp.Or(err, error(errEnded))
	}
	status := e.status(e.entry)
	if err == nil {
		err = h.addEvidence(r.Context(), e, &status)
	}
	if err != nil {
		return err
	}
	return httpapi.JSON(w, http.StatusOK, status)
}

// end ends a rollout. Its driver sends ?id. Any other request is an abort, which must not succeed before a commit.
// With ?abort=ID, it can't hit a later rollout of the same folder.
func (h handlers) end(w http.ResponseWriter, r *http.Request) error {
	id := r.URL.Query().Get("id")
	e, err := h.find(r, cmp.Or(id, r.URL.Query().Get("abort")))
	if err != nil {
		return err
	}
	outcome, actor := rollout.RolledBack, rollout.Actor{}
	if e.Passed {
		outcome = rollout.Passed
	} else if id == "" {
		outcome, actor = rollout.Aborted, h.actorOf(r)
	}
	// The journal comes first, so that the driver finds the cause there. If the rollout goes on, its end replaces this one.
	h.noteProgress(r.Context(), e.ID, func(noted *rollout.Ended) {
		noted.Outcome, noted.Ended, noted.AbortedBy = outcome, h.now().UTC(), actor
	})
	if err := h.changeEntry(r.Context(), e.ID, func(stored *entry) error {
		if stored.Passed && id == "" {
			return httpapi.Conflict.WithDetail("all waves have passed, so it is too late to abort. Within " +
				rollout.Lease.String() + " the keys change, or else the rollout ends: ringkv log shows which")
		}
		e.entry, stored.Until = *stored, time.Time{}
		return nil
	}); err != nil {
		return err
	}
	h.log.Info("a rollout has ended", "id", e.ID, "folder", e.Folder, "outcome", outcome, "reached", e.Reached,
		"aborted_by", actor.String(), "reason", actor.Reason)
	return httpapi.JSON(w, http.StatusOK, e.status(e.entry))
}
