package registry

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/poll"
)

const (
	// of one call that doesn't wait; a hung agent must not hold a loop for ever
	callTimeout = 10 * time.Second
	beatEvery   = 5 * time.Second // a third of the TTL: two may be lost
	backoffBase = 250 * time.Millisecond
	backoffCap  = 5 * time.Second // well below the agent's own pauses
	aliveText   = "The process is alive."
)

// Options of a Registrar.
type Options struct {
	Log    *slog.Logger
	Random func() float64 // source of jitter in [0,1); default: math/rand/v2
	// Seen reports whether the program's own watch lists it. With it, Drain ends as soon as that is
	// over. Default: not known.
	Seen func() bool
	// Token returns the token that the agent is sent now. Default: it never changes.
	Token func() string
	// Cluster returns the ID of the program's cluster, "" for none, and its number of nodes, 0 to name
	// none. Call Refresh when they change. Default: neither.
	Cluster func() (id string, nodes int)
}

// A Registrar keeps one program registered. Its methods are safe for concurrent use.
type Registrar struct {
	desired Desired
	agent   Agent
	opt     Options

	wake     chan struct{}          // requests an immediate heartbeat
	failure  atomic.Pointer[string] // why the program can't serve, nil if it can
	moved    atomic.Bool            // see MayHaveMoved
	takenOut atomic.Bool            // Drain has found the registration
	last     *state                 // last registration, or nil; only Run uses it
	tidied   bool                   // tidy has succeeded; only Run uses it

	running chan struct{} // holds a token while Run or Drain is under way
	drained context.Context
	drain   context.CancelFunc // ends Run for good
}

// New returns a Registrar for the program described by d.
func New(agent Agent, d Desired, o Options) (*Registrar, error) {
	if err := d.complete(); err != nil {
		return nil, fmt.Errorf("register in Consul: %w", err)
	}
	if o.Random == nil {
		o.Random = rand.Float64
	}
	if o.Token == nil {
		o.Token = func() string { return "" }
	}
	if o.Cluster == nil {
		o.Cluster = func() (string, int) { return "", 0 }
	}
	r := &Registrar{desired: d, agent: agent, opt: o, wake: make(chan struct{}, 1),
		running: make(chan struct{}, 1)}
	r.drained, r.drain = context.WithCancel(context.Background())
	return r, nil
}

// Run registers the program, and keeps it registered until ctx is done or Drain is called. Call it
// once the program listens. Without Consul it tries for ever. Run doesn't deregister: Drain does.
func (r *Registrar) Run(ctx context.Context) error {
	r.running <- struct{}{}
	defer func() { <-r.running }()
	if r.drained.Err() != nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.drained, cancel)()
	r.keep(ctx)
	return nil
}

// MayHaveMoved reports, after Drain, whether an agent has lacked the registration. Another agent may then still have it.
func (r *Registrar) MayHaveMoved() bool { return r.moved.Load() || !r.takenOut.Load() }

// Fail takes the program out of the ring within milliseconds, for a reason that Consul's UI will
// show. The program's /health-check should fail too. It doesn't wait.
func (r *Registrar) Fail(reason string) { r.failure.Store(&reason); r.Refresh() }

// Recover takes Fail back.
func (r *Registrar) Recover() { r.failure.Store(nil); r.Refresh() }

// Refresh brings the registration up to date within milliseconds. It doesn't wait.
func (r *Registrar) Refresh() { poll.Wake(r.wake) }

// health is what the TTL check should show.
func (r *Registrar) health() (status, output string) {
	if reason := r.failure.Load(); reason != nil {
		return api.HealthCritical, *reason
	}
	return api.HealthPassing, aliveText
}

const (
	drainTries = 3
	// one try: an agent takes a service out before it tells the servers
	drainCall    = time.Second
	unseenWithin = 2 * time.Second // how long others get to notice that the program has left
	unseenPoll   = 10 * time.Millisecond
)

// Drain takes the program out of Consul. It stops Run, and deregisters with up to three tries of
// 1 s. A service to which others have attached checks stays, as critical, unless the program leaves
// for good: an operator's maintenance has to outlast a restart. Then Drain waits until other
// programs have noticed: until this program's own watch no longer lists it, or 2 s have passed. The
// program must serve meanwhile.
//
// After an error, Consul may still list the program until its checks fail.
func (r *Registrar) Drain(ctx context.Context, forGood bool) error {
	r.drain()
	r.running <- struct{}{} // waits for Run to end; its calls end with its context
	defer func() { <-r.running }()
	var err error
	for range drainTries {
		if err = r.takeOut(ctx, forGood); err == nil {
			break
		}
		poll.Pause(context.WithoutCancel(ctx), backoffBase/2)
	}
	if err != nil {
		return fmt.Errorf("take %s out of Consul: %w", r.desired.ServiceID(), err)
	}
	r.opt.Log.Info("taken out of Consul", "service", r.desired.ServiceID())
	r.waitUnseen(ctx)
	return r.takeOut(ctx, forGood) // again, in case a registration arrived late
}

// endedText is the last output of the TTL check, in every release.
const endedText = "The process has ended."

// FailedCheck returns a check for which Consul doesn't recommend a registration, or nil. It prefers the checks of others,
// such as maintenance mode. Their warnings don't count, as in Consul's DNS: they are mostly about the machine, such as
// its pending updates.
func FailedCheck(e *api.ServiceEntry) (failed *api.HealthCheck, isOwn bool) {
	for _, check := range e.Checks {
		switch own := isOwnCheck(e.Service.ID, check.CheckID); {
		case check.Status == api.HealthPassing:
		case own:
			failed = check
		case check.Status != api.HealthWarning:
			return check, false
		}
	}
	return failed, failed != nil
}

// Passes reports whether a registration has no FailedCheck.
func Passes(e *api.ServiceEntry) bool {
	failed, _ := FailedCheck(e)
	return failed == nil
}

// HasEnded reports whether the program of a registration has said that it ends, or fails both of its
// checks. Such a registration may stay for good, if the agent's token can't deregister it.
func HasEnded(e *api.ServiceEntry) bool {
	failing := 0
	for _, check := range e.Checks {
		if isOwnCheck(e.Service.ID, check.CheckID) && check.Status == api.HealthCritical {
			if failing++; failing == 2 || check.Output == endedText {
				return true
			}
		}
	}
	return false
}

// takeOut tries once. The program turns critical first, since Consul accepts the end of a service
// only if the agent's own token has node:write.
func (r *Registrar) takeOut(ctx context.Context, forGood bool) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainCall)
	defer cancel()
	id := r.desired.ServiceID()
	have, checks, err := r.agent.Service(ctx, id)
	if err != nil || have == nil {
		return err
	}
	if have.Meta["disk"] != r.desired.Meta["disk"] { // another node with this ID has overwritten the registration
		return nil
	}
	r.takenOut.Store(true)
	err = r.agent.UpdateTTL(ctx, r.desired.ttlCheckID(), api.HealthCritical, endedText)
	if shared(id, checks) && !forGood {
		return err
	}
	return r.agent.Deregister(ctx, id)
}

// waitUnseen polls, as it happens once in the program's life.
func (r *Registrar) waitUnseen(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, unseenWithin)
	defer cancel()
	for ctx.Err() == nil && (r.opt.Seen == nil || r.opt.Seen()) {
		poll.Pause(ctx, unseenPoll)
	}
}
