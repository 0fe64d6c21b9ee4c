package registry

import (
	"context"
	"fmt"

	"ringkv/hashring/base/poll"
)

// keep sends heartbeats until ctx is done. It waits longer after each failure in a row.
func (r *Registrar) keep(ctx context.Context) {
	away := false
	retry := poll.Backoff{First: backoffBase, Last: backoffCap, Random: r.opt.Random}
	for ctx.Err() == nil {
		err := r.beat(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && !away:
			r.opt.Log.Warn("can't register or send a heartbeat to the Consul agent, so others may not find this "+
				"node or gateway", "error", err)
		case err == nil && away:
			r.opt.Log.Info("the Consul agent accepts heartbeats again")
		}
		wait := beatEvery
		if away = err != nil; away {
			wait = retry.Next()
		} else {
			retry.Reset()
		}
		poll.Await(ctx, wait, r.wake)
	}
}

// A state is what a registration depends on, besides Desired.
type state struct {
	token  string // ACL token with which the agent syncs the service to Consul's servers
	shared bool   // others have attached checks, and Consul must not forget the service
}

// beat tells the TTL check how the program is. Before that it registers, if the agent doesn't have
// what it should.
func (r *Registrar) beat(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	id, now := r.desired.ServiceID(), state{token: r.opt.Token()}
	have, checks, err := r.agent.Service(ctx, id)
	if err != nil {
		return fmt.Errorf("look for %s: %w", id, err)
	}
	if have == nil && r.last != nil {
		r.moved.Store(true)
	}
	now.shared = shared(id, checks)
	status, output := r.health()
	desired := r.desired.inCluster(r.opt.Cluster())
	if r.last == nil || *r.last != now || !desired.matches(have, checks) {
		r.opt.Log.Info("registering in Consul", "service", id, "address", r.desired.Addr)
		if err := r.agent.Register(ctx, desired.registration(status, now.shared)); err != nil {
			return fmt.Errorf("register %s: %w", id, err)
		}
		r.last = &now
	}
	err = r.agent.UpdateTTL(ctx, r.desired.ttlCheckID(), status, output)
	if err == nil && !r.tidied {
		err = r.tidy(ctx)
		r.tidied = err == nil
	}
	return err
}

// tidy takes out other instances that earlier runs left at this address.
func (r *Registrar) tidy(ctx context.Context) error {
	services, err := r.agent.ServicesAt(ctx, r.desired.Service, r.desired.host, r.desired.port)
	if err != nil {
		return fmt.Errorf("list the services at %s: %w", r.desired.Addr, err)
	}
	for _, id := range services {
		_, checks, err := r.agent.Service(ctx, id)
		if err != nil {
			return fmt.Errorf("look for %s: %w", id, err)
		}
		if id == r.desired.ServiceID() || len(checks) == 0 || shared(id, checks) {
			continue
		}
		r.opt.Log.Warn("removing an earlier registration at this address", "service", id)
		if err := r.agent.Deregister(ctx, id); err != nil {
			return fmt.Errorf("take out service %s: %w", id, err)
		}
	}
	return nil
}
