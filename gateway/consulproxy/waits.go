package consulproxy

import (
	"context"
	"sync"
	"time"
)

// An agent accepts a number of connections from one machine, and shows that number only to its operators. Each
// blocking query takes one. So the gateway learns the limit from a refusal, and then keeps its blocking queries below
// it. The others poll.

const (
	// defaultConnections is the default of the agent's http_max_conns_per_client.
	defaultConnections = 200
	// spareConnections are left for short requests, and for the other programs of the machine.
	spareConnections = maxSending + 16
	// pollInterval is how long a blocking query without a connection waits before it reads.
	pollInterval = time.Second
	// shedTime is how long the agent gets to notice the connections that were closed.
	shedTime = 250 * time.Millisecond
	// connectionTries is how often a short request is sent while the agent refuses it. Each refusal frees more
	// connections, since other programs of the machine may have taken the spare ones.
	connectionTries = 5
	// limitMemory is how long a refusal counts. The operator may have raised the limit by then.
	limitMemory = 10 * time.Minute
)

// waits are the blocking queries of Send that have a connection. The zero waits has no limit.
type waits struct {
	mu      sync.Mutex
	open    map[*wait]struct{}
	most    int
	refused time.Time // when most was set
}

type wait struct{ shed context.CancelFunc }

// begin returns the context for a blocking query, which ends early if its connection is needed, and the function
// to call once Consul has responded. It returns nil if no connection is left.
func (ws *waits) begin(ctx context.Context) (_ context.Context, end func()) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if time.Since(ws.refused) < limitMemory && len(ws.open) >= ws.most {
		return nil, nil
	}
	w := new(wait)
	ctx, w.shed = context.WithCancel(ctx) // the response's body needs it, so it ends with its parent
	if ws.open == nil {
		ws.open = map[*wait]struct{}{}
	}
	ws.open[w] = struct{}{}
	return ctx, func() {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		delete(ws.open, w)
	}
}

// shrink ends some blocking queries after the agent has refused a connection.
func (ws *waits) shrink() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if time.Since(ws.refused) < shedTime { // the refusal may be older than the last shrink
		return
	}
	ws.refused, ws.most = time.Now(), max(len(ws.open)-spareConnections, 0)
	for w := range ws.open {
		if len(ws.open) > ws.most {
			w.shed()
			delete(ws.open, w)
		}
	}
}
