// Package list serves one page of a folder's keys and subfolders:
//
//	GET /list/app/
//	{"success":true,"keys":[{"key":"app/limit","version":"000cdd…","size":2}],"folders":["app/db/"]}
//
// Gateways and nodes serve the route alike. Each page is a snapshot. A list doesn't wait for changes: package stream
// does. Consul's lists are in package consulkv.
//
// Start reading at serve. request.go parses the parameters, scan.go finds the names, and page.go encodes them.
package list

import (
	"context"
	"errors"
	"net/http"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
)

const route = "/list/"

type server struct {
	router *httpapi.Router
	store  *authz.Reader
}

// Mount adds the route to r. The routes of /kv/ must be mounted first, since they set up the memory budget.
func Mount(r *httpapi.Router, store *authz.Reader) {
	r.Get(route, (&server{r, store}).serve)
}

func (s *server) serve(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	client, err := s.router.ValidGuard(r)
	if err != nil {
		return err
	}
	req, err := parseRequest(w, r)
	if err != nil {
		return err
	}
	if err := client.CheckList(ctx, req.folder); err != nil {
		return err
	}
	_, folderDenied := client.Prefix(ctx, authz.Read, req.folder)
	if folderDenied != nil && !authz.IsDenied(folderDenied) {
		return folderDenied
	}
	inConsul, err := s.router.NoteLeftOut(w, r, req.folder)
	if err != nil {
		return err
	}

	store, err := s.router.StoreFor(r, s.store,
		httpapi.Read{Name: req.folder, IsPrefix: true, OneLevel: !req.recursive, NamesOnly: !req.values})
	if err != nil {
		return err
	}

	mem := s.router.Values().OpenFor(ctx)
	defer mem.Close()
	var l *lister
	read := func(from *authz.Reader) error {
		mem.Close()
		l = &lister{request: req, client: client, hasOldCopies: len(inConsul) > 0,
			page: &page{withValues: req.values, mem: mem, fetcher: from.NewFetcher(mem, authz.FetchOptions{})}}
		return l.fill(ctx, from)
	}
	err = s.router.Values().ReadList(ctx, req.folder, func() (names, bytes int, err error) {
		err = store.ReadOnce(true, read)
		if errors.Is(err, kv.ErrNeedsSnapshot) {
			err = s.readSnapshot(ctx, store, req.folder, read)
		}
		if l == nil {
			return 0, 0, err
		}
		return l.page.names, l.page.size(), err
	})
	if err != nil {
		return err
	}
	p := l.page
	// Like Consul, ringkv doesn't tell a client without a token that keys were filtered out. But an empty list would
	// hide from it that it needs a token.
	if client.Anonymous() && folderDenied != nil && p.last == "" && req.after == "" {
		return folderDenied
	}
	return httpapi.RawJSON(w, http.StatusOK, p.body((l.filtered || folderDenied != nil) && !client.Anonymous()))
}

// readSnapshot calls read with a snapshot of a folder.
func (s *server) readSnapshot(ctx context.Context, store *authz.Reader, folder string, read func(*authz.Reader) error) error {
	from, release, err := store.AtSnapshot(ctx, kv.Tree{Prefix: folder, Values: true}, s.router.Values().OpenFor(ctx))
	defer release()
	if err != nil {
		return err
	}
	return read(from)
}
