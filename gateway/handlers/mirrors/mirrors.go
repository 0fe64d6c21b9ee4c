// Package mirrors is the gateway's part of a mirror: it stores each step together with its checkpoint, lists the
// checkpoints, exports them as metrics, and describes keys and ranges of a copy. It never contacts another cluster,
// which ringkv mirror does. Package checkpoint has the requests and responses.
//
// Start reading at handlers.step.
package mirrors

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/handlers/stream"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
)

// Options are the dependencies of the routes.
type Options struct {
	Checkpoints *Checkpoints
	Changes     *apply.Server
	Keys        *authz.Reader // lists and reads the copies
	ClusterID   func() string
	// CheckOwned returns an error if Consul owns one of the keys. It is nil in a cluster without Consul.
	CheckOwned func(ctx context.Context, keys []string) error
}

type handlers struct {
	Options
	router  *httpapi.Router
	summing *limits.Queue
}

// Mount adds GET /mirrors and the routes of /mirrors/ to r.
func Mount(r *httpapi.Router, o Options) {
	h := handlers{o, r, newSumQueue(r.Limits)}
	r.Get("/mirrors", h.list)
	r.Get(stepPath, h.read)
	r.Handle(http.MethodPost, stepPath, h.step)
}

// read serves the two reads of a copy.
func (h handlers) read(w http.ResponseWriter, r *http.Request) error {
	folder := strings.TrimPrefix(r.URL.Path, stepPath)
	if folder != "" && !strings.HasSuffix(folder, "/") {
		return httpapi.BadKey.WithDetail("name a folder, with its slash: " + stepPath + "app/")
	}
	client, err := h.router.Guard(r)
	if err != nil {
		return err
	}
	if _, err := client.Prefix(r.Context(), authz.Read, folder); err != nil {
		return err
	}
	parameters, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return httpapi.BadRequest.WithDetail("the query is not valid: " + err.Error())
	}
	if checkpoint.IsLookUp(parameters) {
		return h.lookUp(w, r, client, folder, parameters)
	}
	return h.sum(w, r, client, folder, parameters)
}

// list responds with the checkpoints of the folders that the client may read.
func (h handlers) list(w http.ResponseWriter, r *http.Request) error {
	client, err := h.router.ValidGuard(r)
	if err != nil {
		return err
	}
	all, err := h.Checkpoints.Read(r.Context())
	if err != nil {
		return err
	}
	list := checkpoint.List{Cluster: h.ClusterID(), MaxBytes: int(h.router.Values().MaxValue),
		Mirrors: []checkpoint.Checkpoint{}}
	for _, c := range all {
		_, err := client.Prefix(r.Context(), authz.Read, c.Folder)
		if err == nil {
			if err := hideUnreadable(r.Context(), client, &c); err != nil {
				return err
			}
			list.Mirrors = append(list.Mirrors, c)
		} else if !authz.IsDenied(err) {
			return err
		} else if !c.Promoted {
			list.Filtered = true
		}
	}
	return httpapi.JSON(w, http.StatusOK, list)
}

// hideUnreadable removes what a checkpoint says about keys that the client may not read. A mirror that doesn't get
// ComparedUpTo begins its comparison again, and one that doesn't get Cursor lists its source again.
func hideUnreadable(ctx context.Context, client authz.Client, c *checkpoint.Checkpoint) error {
	mayReadCopy := func(sourceKey string) error {
		if sourceKey == "" {
			return nil
		}
		return client.May(ctx, authz.Read, c.Folder+strings.TrimPrefix(sourceKey, c.From))
	}
	if err := mayReadCopy(string(c.ComparedUpTo)); authz.IsDenied(err) {
		c.ComparedUpTo = nil
	} else if err != nil {
		return err
	}
	if err := mayReadCopy(stream.KeyInCursor(c.Cursor)); authz.IsDenied(err) {
		c.Cursor = ""
	} else if err != nil {
		return err
	}
	// A client that may run or promote the mirror needs the rest, and stores it again.
	if _, err := client.Checkpoint(ctx, c.Folder); !authz.IsDenied(err) {
		return err
	}
	c.Digest = 0 // it would confirm a guess of a denied value
	return hideUnreadableExcludes(ctx, client, c)
}

func hideUnreadableExcludes(ctx context.Context, client authz.Client, c *checkpoint.Checkpoint) error {
	var readable []string
	for _, prefix := range c.Exclude {
		switch err := client.May(ctx, authz.Read, c.Folder+prefix); {
		case err == nil:
			readable = append(readable, prefix)
		case authz.IsDenied(err):
			c.ExcludeFiltered = true
		default:
			return err
		}
	}
	c.Exclude = readable
	return nil
}
