package main

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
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

// show answers with the readers of all gateways, or with ?here=true of this one.
func (g *readersHandler) show(w http.ResponseWriter, r *http.Request) error {
	key, err := httpapi.QueryKey(r)
	if err != nil {
		return err
	}
	if !g.isPeer(r) {
		if err := g.router.May(r, access.Read, key); err != nil {
			return err
		}
	}
	page := readersPage{Key: key, Silent: []string{}}
	if page.Readers, err = g.here(r.Context(), key); err != nil {
		return err
	}
	if here, _ := strconv.ParseBool(r.URL.Query().Get("here")); !here {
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
	query := url.Values{"key": {page.Key}, "here": {"true"}}
	others, silent := askPeers(ctx, g.gateway, true, func(ctx context.Context, peer *api.AgentService) ([]reader, error) {
		var theirs readersPage
		err := g.getFromPeer(ctx, peer, "/readers?"+query.Encode(), &theirs)
		return theirs.Readers, err
	})
	page.Readers, page.Silent = append(page.Readers, slices.Concat(others...)...), silent
}
