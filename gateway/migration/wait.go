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

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
)

// This file waits for changes in Consul. By default, an agent accepts 200 connections from the gateway's machine, and
// each blocking query takes one. So clients that wait for the same keys with the same token share one query: one of
// them sends it, and another takes over when that client leaves.

// sharedWaits has the blocking queries that wait in Consul, by their path, query and token. Its zero value is empty.
type sharedWaits struct {
	mu    sync.Mutex
	byKey map[string]*sharedWait
}

// A sharedWait is one blocking query in Consul, and the clients that wait for its response.
type sharedWait struct {
	clients int           // the number of waiting clients; guarded by sharedWaits.mu
	turn    chan struct{} // a mutex, held by the one client that sends the query to Consul
	changed chan struct{} // closed once Consul has responded with another index, or with an error
}

// waitInConsul does the waiting of a blocking query for Consul's keys. It returns once Consul's index of the keys in s
// differs from index, the client's ?wait has passed, or ctx is done. It returns no values: the caller reads the keys
// afterwards.
func (m *Migration) waitInConsul(ctx context.Context, r *http.Request, s ownership.Span, index uint64) error {
	agent, asked := m.agentFor(r), r.URL.Query()
	query := url.Values{"index": {strconv.FormatUint(index, 10)}}
	for _, name := range []string{"dc", "datacenter", "ns", "partition", "stale", "consistent"} {
		if asked.Has(name) {
			query[name] = asked[name]
		}
	}
	// Only the index of Consul's response matters, and it is the same for all ways to list a prefix. So ask for the
	// smallest response: names only, without the contents of subfolders.
	if s.IsPrefix {
		query.Set("keys", "")
		query.Set("separator", "/")
	}
	key := fmt.Sprintf("%q %q %s", s.Name, query, agent.Identity())
	shared := m.waits.join(key)
	defer m.waits.leave(key, shared)
	wait, _ := consulapi.Wait(asked) // package consulkv has already refused an invalid wait
	deadline := time.Now().Add(wait)
	select {
	case <-shared.changed:
		return nil
	case <-ctx.Done():
		return nil
	case <-time.After(wait + rand.N(wait/16+1)): // with the same jitter as Consul adds to a wait
		return nil
	case shared.turn <- struct{}{}:
	}
	query.Set("wait", max(time.Until(deadline), time.Millisecond).String())
	resp, err := agent.Send(ctx, http.MethodGet, consulapi.KeyURL(s.Name), query, nil)
	if err != nil {
		<-shared.turn
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	list := consulapi.NewListing(resp.StatusCode, resp.Header, resp.Body)
	defer list.Close()
	if list.Index() == index {
		<-shared.turn
	} else {
		// Wake all clients: the keys have changed, or Consul has refused the query. Each client's own read will show
		// which. shared.turn stays locked, since no other client has to send the query again.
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

// end wakes the clients of w. A client that arrives later begins a new sharedWait.
func (ws *sharedWaits) end(key string, w *sharedWait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.byKey, key)
	close(w.changed)
}
