package wire

import (
	"context"
	"errors"
	"net/http"
	"time"

	"ringkv/hashring/base/poll"
)

// This file tells a gateway's readiness check which nodes it has no connection to, without sending a request.

// An Outage is the lack of a connection to a node.
type Outage struct {
	Err   error     // why the last attempt has failed, or the last connection has ended
	Since time.Time // when the last connection has ended, or the first attempt has failed
	// Refusal is what the node says if it refuses this program in particular. Otherwise it is empty.
	Refusal string
	// Unready says that the node refuses everybody for now, as at its start and its end.
	Unready bool
}

// Outages connects to the nodes that the pool has no connection to, and returns the outage of each for which that
// fails, by id. addrs has their addresses by id. It waits for first attempts until ctx is done. As long as it is called,
// the connections stay open, and a node that hangs is noticed without any request.
func (p *Pool) Outages(ctx context.Context, addrs map[string]string) map[string]Outage {
	var peers []*peer
	for id, addr := range addrs {
		if n, err := p.peer(link{node: id}, addr); err == nil {
			peers = append(peers, n)
		}
	}
	outages := map[string]Outage{}
	for _, n := range peers {
		o := n.firstAttempt(ctx)
		if o.Err == nil {
			continue
		}
		switch no, refused := errors.AsType[*refusedError](o.Err); {
		case !refused, no.status == http.StatusMisdirectedRequest: // another node has the address
		case no.status == http.StatusServiceUnavailable && !errors.Is(no, ErrNodeFull):
			o.Unready = true
		default:
			o.Refusal = no.detail
		}
		outages[n.node] = o
	}
	return outages
}

// firstAttempt waits until the peer has tried to connect. It returns the zero Outage if that has succeeded.
func (n *peer) firstAttempt(ctx context.Context) Outage {
	for {
		n.mu.Lock()
		n.asked = true // keeps the connection open, and with it this program's place in the quota
		n.health.wanted = true
		o, connected := Outage{Err: n.why, Since: n.downSince}, n.end != nil
		n.mu.Unlock()
		if o.Err != nil || connected || ctx.Err() != nil {
			return o
		}
		poll.Pause(ctx, checkEvery)
	}
}

// A refusedError is a node's refusal of the handshake.
type refusedError struct {
	cause  error // a value of refusalCauses, or nil
	status int
	detail string
}

func (e *refusedError) Error() string        { return errRefused.Error() + ": " + e.detail }
func (e *refusedError) Is(target error) bool { return target == errRefused || target == e.cause }
