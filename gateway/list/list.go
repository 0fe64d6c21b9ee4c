// Package list serves one page of a folder's keys and subfolders:
//
//	GET /list/app/
//	{"success":true,"keys":[{"key":"app/limit","version":"000cdd…","size":2}],"folders":["app/db/"]}
//
// Gateways and nodes serve the route alike. A list is no snapshot and doesn't wait for changes: package stream does
// both. Consul's lists are in package consulkv.
//
// Start reading at serve. request.go parses the parameters, scan.go finds the names, and page.go encodes them.
package list

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
)

const route = "/list/"

type server struct {
	router *httpapi.Router
	store  kv.Reader
}

// Mount adds the route to r. The routes of /kv/ must be mounted first, since they set up the memory budget.
func Mount(r *httpapi.Router, store kv.Reader) {
	r.Get(route, (&server{r, store}).serve)
}

func (s *server) serve(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	client, err := s.router.ValidClient(r)
	if err != nil {
		return err
	}
	req, err := parseRequest(w, r)
	if err != nil {
		return err
	}
	if err := s.router.CheckList(r, client, req.folder); err != nil {
		return err
	}
	_, folderDenied := client.AuthorizePrefix(ctx, access.Read, req.folder, nil)
	if folderDenied != nil && !errors.Is(folderDenied, access.ErrDenied) {
		return folderDenied
	}
	moving, pinned, err := s.inConsul(ctx, req.folder)
	if err != nil {
		return err
	}
	if folderDenied == nil {
		httpapi.SetLeftOut(w, slices.Concat(moving, pinned))
	}

	mem := s.router.Values().Open()
	defer mem.Close()
	p := &page{withValues: req.values, mem: mem, fetcher: kv.NewFetcher(s.store, coordinator.ReadOptions{}, mem)}
	l := &lister{request: req, client: client, page: p, hasOldCopies: len(moving) > 0}
	if err := l.fill(ctx, s.store); err != nil {
		return err
	}
	// Like Consul, ringkv doesn't tell a client without a token that keys were filtered out. But an empty list would
	// hide from it that it needs a token.
	if client.Anonymous() && folderDenied != nil && p.last == "" && req.after == "" {
		return folderDenied
	}
	return httpapi.RawJSON(w, http.StatusOK, p.body((l.filtered || folderDenied != nil) && !client.Anonymous()))
}

// inConsul returns what Consul has of a folder: see httpapi.Owners.
func (s *server) inConsul(ctx context.Context, folder string) (moving, pinned []string, err error) {
	if s.router.Owners == nil {
		return nil, nil, nil
	}
	return s.router.Owners.InConsul(ctx, folder)
}
