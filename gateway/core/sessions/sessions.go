// Package sessions asks Consul which sessions are alive. Sessions stay in Consul, and the locks that
// they hold are in ringkv's records, so a wrong "ended" would take a lock from its holder.
//
//	GET /v1/session/info/ID?consistent    has it        alive
//	                                      lacks it      ended, or hidden by ACLs:
//	GET /v1/health/service/NODES              too few   this is another Consul: ErrForeignConsul
//	PUT /v1/session/renew/ID                  404       ended
//	                                          403       hidden: ErrHidden
//
// The package creates and destroys no sessions: clients do that, through package consulproxy. Start
// reading at Consul.Look.
package sessions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
	"uuid"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

const (
	// maxLookups bounds concurrent lookups. An agent accepts 200 connections from one address, which
	// this program shares with its proxy, its token checks and the machine's other programs.
	maxLookups = 16
	// lookupTimeout bounds a lookup, with its wait for a turn. It outlasts the 7 s for which Consul
	// holds a request during an election.
	lookupTimeout = 10 * time.Second
	// listWait is the duration of a blocking query for the list of sessions. If the query is lost without
	// an error, no lock is freed for about as long.
	listWait = 15 * time.Second
	// maxLockDelay is the longest lock delay that Consul applies, whatever a session asks for.
	maxLockDelay = time.Minute
)

// ErrHidden is wrapped by the error about a session that this program's token may not read.
var ErrHidden = errors.New("ringkv's own Consul token may not read sessions: add " +
	`session_prefix "" { policy = "read" } to the policies of nodes and gateways`)

// ErrForeignConsul is wrapped by the error about a session that was looked up in a Consul which may not
// be the cluster's own.
var ErrForeignConsul = errors.New("the Consul agent may belong to another Consul, since it lists too few of the " +
	"cluster's nodes or has another placement: check CONSUL_HTTP_ADDR, and see ringkv status")

// A Consul looks up sessions with the program's own token. It is safe for concurrent use.
type Consul struct {
	client  *api.Client
	lookups *limits.Queue
	own     *cluster // nil if any Consul is believed

	stopwatch stopwatch
}

// Membership is what a program knows of its cluster, as membership.Source does.
type Membership interface {
	View() *placement.View
	Displaced() *membership.Conflict
}

// A cluster has what tells its own Consul from another.
type cluster struct {
	Membership
	nodes membership.Query[membership.Registrations]
	key   membership.Query[[]byte] // reads the placement
}

// New returns the sessions of the agent that client talks to. set may be nil.
func New(client *api.Client, set *limits.Set) *Consul {
	limit := set.Declare("session_lookups", maxLookups, "lookups of sessions in Consul",
		"check Consul's latency, or add a gateway")
	return &Consul{client: client, lookups: limit.Queue(maxLookups, lookupTimeout,
		fmt.Sprintf("%d earlier lookups are still unanswered", maxLookups))}
}

// OfCluster is New for a program of a cluster whose nodes register as service. It believes only
// that cluster's own Consul.
func OfCluster(client *api.Client, set *limits.Set, service string, of Membership) *Consul {
	c := New(client, set)
	c.own = &cluster{of, membership.NewNodesQuery(client, service),
		membership.NewKeyQuery(client, membership.Key(service))}
	return c
}

// CheckCluster returns an error unless the agent belongs to the cluster's Consul.
func (c *Consul) CheckCluster(ctx context.Context) error { return c.own.checkConsul(ctx, true) }

// checkConsul returns an error unless the agent belongs to the cluster's Consul. Without fresh, what the
// program's watches of the nodes and the placement have seen last may be enough.
func (c *cluster) checkConsul(ctx context.Context, fresh bool) error {
	if c == nil {
		return nil
	}
	view := c.View()
	if view == nil {
		return ErrForeignConsul
	}
	unlisted := func(m placement.Member) bool { return m.Unlisted }
	if !fresh && c.Displaced() == nil && view.IsOwnConsul(slices.DeleteFunc(slices.Clone(view.Members()), unlisted)) {
		return nil
	}
	registered, _, err := c.nodes(ctx, membership.Question{})
	if err != nil {
		return err
	}
	var listed []placement.Member
	for _, e := range registered.Entries {
		if !e.Ended {
			listed = append(listed, e.Member)
		}
	}
	if !view.IsOwnConsul(listed) {
		return ErrForeignConsul
	}
	// All nodes of a small cluster may have strayed into the Consul of another one.
	value, _, err := c.key(ctx, membership.Question{})
	if stored, bad := placement.Parse(value); bad == nil && !stored.SameCluster(view.Document()) {
		return ErrForeignConsul
	}
	return err
}

// Look reports whether a session is alive, and if so returns the Lock that it puts on a key: Session
// as given, Delete and Delay. Only alive == false with a nil error means that the session has ended,
// or never existed. Consul isn't asked about an id that is no UUID: no session has one.
func (c *Consul) Look(ctx context.Context, id string) (lock record.Lock, alive bool, err error) {
	if !isUUID(id) {
		return lock, false, nil
	}
	session, err := c.find(ctx, id)
	if err != nil {
		return lock, false, fmt.Errorf("ask Consul for the session %s: %w", id, err)
	}
	if session == nil {
		return lock, false, nil
	}
	return record.Lock{Session: id, Delete: session.Behavior == api.SessionBehaviorDelete,
		Delay: min(max(session.LockDelay, 0), maxLockDelay).Truncate(time.Millisecond)}, true, nil
}

// find returns a session, or nil if it has ended.
func (c *Consul) find(ctx context.Context, id string) (*api.SessionEntry, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if err := c.lookups.Acquire(ctx, 1); err != nil {
		return nil, fmt.Errorf("%w: %w", err, cmp.Or(ctx.Err(), context.DeadlineExceeded))
	}
	defer c.lookups.Release(1)
	session, meta, err := c.info(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case session != nil: // the nodes would free a lock whose session is in another Consul
		return session, c.own.checkConsul(ctx, false)
	case meta.ResultsFilteredByACLs:
		return nil, ErrHidden
	}
	// This stands between the two questions about the session, so that it also holds if the agent is
	// replaced meanwhile.
	if err := c.own.checkConsul(ctx, true); err != nil {
		return nil, err
	}
	// Consul doesn't tell the anonymous token that it has filtered a result. A renewal checks for the
	// session before it checks the token. It can't keep an abandoned session alive: a token that may
	// renew may also read, so it gets here only if the session or the right has just appeared.
	var renewed []*api.SessionEntry // Session.Renew would return the status only as text
	_, err = c.client.Raw().Write("/v1/session/renew/"+id, nil, &renewed,
		new(api.WriteOptions).WithContext(ctx))
	switch status := (api.StatusError{}); {
	case errors.As(err, &status) && status.Code == http.StatusNotFound:
		return nil, nil
	case status.Code == http.StatusForbidden:
		return nil, ErrHidden
	case err != nil:
		return nil, err
	case len(renewed) == 0 || renewed[0] == nil:
		return nil, errors.New("the response to a renewal has no session")
	}
	return renewed[0], nil
}

// List returns the IDs of the sessions that the token may read, and the list's index. With an index
// other than 0, it is a blocking query. A session that it lacks may be alive: ask Look.
func (c *Consul) List(ctx context.Context, index uint64) (ids []string, next uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, listWait+listWait/16+lookupTimeout) // Consul adds jitter
	defer cancel()
	query := &api.QueryOptions{WaitIndex: index, WaitTime: listWait}
	all, meta, err := c.client.Session().List(query.WithContext(ctx))
	if err != nil {
		return nil, 0, fmt.Errorf("ask Consul for the list of sessions: %w", err)
	}
	ids = make([]string, len(all))
	for i, session := range all {
		ids[i] = session.ID
	}
	return ids, meta.LastIndex, nil
}

// isUUID reports whether id has the form of a session's ID, in either case.
func isUUID(id string) bool {
	_, err := uuid.Parse(id)
	return err == nil && len(id) == 36 // Parse also takes forms of other lengths
}
