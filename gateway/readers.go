package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/program"
	"ringkv/gateway/readers"
)

// A readersPage is what /readers shows of a key.
type readersPage struct {
	Key     string   `json:"key"`
	Readers []reader `json:"readers"` // oldest first
	Silent  []string `json:"silent"`  // other gateways that didn't respond, each with the reason
}

// A reader is a client that watches the key, or a prefix of it, by blocking queries or a stream.
type reader struct {
	Client  string    `json:"client"`  // the client's address
	Gateway string    `json:"gateway"` // the gateway that serves the client
	Key     string    `json:"key"`     // the watched key or prefix
	Prefix  bool      `json:"prefix"`  // Key is a prefix
	Since   time.Time `json:"since"`
	Newest  bool      `json:"newest"` // the client has the current value
	// Waits is true during a blocking query or stream. Otherwise a query returned within the last minute.
	Waits bool `json:"waits"`
}

// A readersHandler serves /readers.
type readersHandler struct {
	*gateway
	router   *httpapi.Router
	readers  *readers.Readers // the readers that this gateway serves
	isNewest func(context.Context, readers.Reader) (bool, error)
}

const (
	peerTimeout     = 2 * time.Second // timeout for collecting the readers of other gateways
	maxPeerResponse = 8 << 20         // byte limit of one response; a reader takes 200 plus its key
)

// show answers with the readers of all gateways, or with ?here=true of this one.
func (g *readersHandler) show(w http.ResponseWriter, r *http.Request) error {
	key, err := httpapi.QueryKey(r)
	if err != nil {
		return err
	}
	if g.Callers == nil || !g.Callers.Knows(r) { // an authenticated peer has authorized its client
		if err := g.router.May(r, access.Read, key); err != nil {
			return err
		}
	}
	page := readersPage{Key: key, Silent: []string{}}
	if page.Readers, err = g.here(r.Context(), key); err != nil {
		return err
	}
	if here, _ := strconv.ParseBool(r.URL.Query().Get("here")); !here && g.Consul != nil {
		g.addOthers(r.Context(), &page)
		slices.SortStableFunc(page.Readers, func(a, b reader) int { return a.Since.Compare(b.Since) })
	}
	return httpapi.JSON(w, http.StatusOK, page)
}

// here returns the readers that this gateway knows.
func (g *readersHandler) here(ctx context.Context, key string) ([]reader, error) {
	type have struct {
		key   string
		index uint64
	}
	found, newest := []reader{}, map[have]bool{} // cached: most readers have the same index
	for _, r := range g.readers.Of(key) {
		is, known := newest[have{r.Key, r.Index}]
		if !known {
			var err error
			if is, err = g.isNewest(ctx, r); err != nil {
				return nil, err
			}
			newest[have{r.Key, r.Index}] = is
		}
		found = append(found, reader{r.Client, g.id, r.Key, r.Prefix, r.Since.UTC(), is, r.Waits})
	}
	return found, nil
}

// addOthers adds what the other gateways know.
func (g *readersHandler) addOthers(ctx context.Context, page *readersPage) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	all, _, err := g.Consul.Client.Health().Service(program.GatewayService(g.Service), "", true,
		new(api.QueryOptions).WithContext(ctx))
	if err != nil {
		page.Silent = append(page.Silent, fmt.Sprintf("all others: Consul doesn't name them: %v", err))
		return
	}
	var asking errgroup.Group
	asking.SetLimit(16)
	var mu sync.Mutex // guards page
	for _, e := range all {
		id := cmp.Or(e.Service.Meta["node_id"], e.Service.ID)
		if id == g.id {
			continue
		}
		asking.Go(func() error {
			theirs, err := g.fetchReaders(ctx, e.Service, page.Key)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				page.Silent = append(page.Silent, fmt.Sprintf("%s: %v", id, err))
			}
			page.Readers = append(page.Readers, theirs...)
			return nil
		})
	}
	_ = asking.Wait() // failures are in page.Silent
	slices.Sort(page.Silent)
}

// fetchReaders requests the readers of another gateway, by mutual TLS if both have a key.
func (g *readersHandler) fetchReaders(
	ctx context.Context, other *api.AgentService, key string,
) ([]reader, error) {
	addr := net.JoinHostPort(other.Address, strconv.Itoa(other.Port))
	query := url.Values{"key": {key}, "here": {"true"}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/readers?"+query.Encode(),
		nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return g.DialKey(ctx, addr, other.Meta["key"])
		}}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var page struct {
		readersPage
		Detail string // set in an error response
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxPeerResponse)).Decode(&page); err != nil ||
		resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answers %s: %s", resp.Status, page.Detail)
	}
	return page.Readers, nil
}
