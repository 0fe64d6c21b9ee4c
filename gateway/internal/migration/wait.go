package migration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"ringkv/gateway/internal/consulapi"
)

// This file waits for changes in Consul. An agent accepts 200 connections from the gateway's machine, and
// each blocking query takes one. So clients that wait for the same thing with the same token share one:
// one of them sends it, and another takes over when that one leaves.

// sharedWaits are the blocking queries at Consul, by what they ask. The zero sharedWaits is empty.
type sharedWaits struct {
	mu    sync.Mutex
	byKey map[string]*sharedWait
}

type sharedWait struct {
	clients int           // guarded by sharedWaits.mu
	turn    chan struct{} // held by the client that asks Consul
	changed chan struct{} // closed once Consul has responded with something new
}

// waitInConsul returns once the keys of s have another index in Consul, the client's wait is over, or ctx
// is done. The client then has to read them.
func (m *Migration) waitInConsul(ctx context.Context, r *http.Request, s span, index uint64) error {
	agent, asked := m.agentFor(r), r.URL.Query()
	query := url.Values{"index": {strconv.FormatUint(index, 10)}}
	for _, name := range []string{"dc", "datacenter", "ns", "partition", "stale", "consistent"} {
		if asked.Has(name) {
			query[name] = asked[name]
		}
	}
	if s.prefix { // all lists of a prefix have the same index, and this is the shortest
		query.Set("keys", "")
		query.Set("separator", "/")
	}
	key := fmt.Sprintf("%q %q %q", s.name, query, agent.header)
	shared := m.waits.join(key)
	defer m.waits.leave(key, shared)
	wait, _ := consulapi.Wait(asked) // consulkv has refused an invalid time
	deadline := time.Now().Add(wait)
	select {
	case <-shared.changed:
		return nil
	case <-ctx.Done():
		return nil
	case <-time.After(wait + rand.N(wait/16+1)): // Consul adds as much jitter
		return nil
	case shared.turn <- struct{}{}:
	}
	query.Set("wait", max(time.Until(deadline), time.Millisecond).String())
	resp, err := agent.send(ctx, http.MethodGet, keyURL(s.name), query, nil)
	if err != nil {
		if <-shared.turn; ctx.Err() != nil {
			return nil
		}
		return err
	}
	list := newListing(resp.StatusCode, resp.Header, resp.Body)
	defer list.close()
	if list.index() == index {
		<-shared.turn
	} else { // also after a refusal, which each client's own read repeats. Nobody needs the turn again
		m.waits.end(key, shared)
	}
	return nil
}

func (ws *sharedWaits) join(key string) *sharedWait {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.byKey[key]
	if w == nil {
		if ws.byKey == nil {
			ws.byKey = map[string]*sharedWait{}
		}
		w = &sharedWait{turn: make(chan struct{}, 1), changed: make(chan struct{})}
		ws.byKey[key] = w
	}
	w.clients++
	return w
}

func (ws *sharedWaits) leave(key string, w *sharedWait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.clients--; w.clients == 0 && ws.byKey[key] == w {
		delete(ws.byKey, key)
	}
}

// end wakes the clients of w. Later ones begin a new wait.
func (ws *sharedWaits) end(key string, w *sharedWait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.byKey, key)
	close(w.changed)
}
