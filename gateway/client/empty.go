package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// This file keeps List and Watch from reporting no keys where there may be some.

// checkEmpty returns an error if a key or folder only seems empty. page is the gateway's response for it.
func (c *Client) checkEmpty(ctx context.Context, name string, page Page) error {
	if page.Filtered {
		return &Error{Name: "forbidden", Detail: fmt.Sprintf("%q has no key that the token may read, but may have "+
			"others: use a token with key:read on them", name)}
	} else if page.InConsul {
		return &Error{Detail: fmt.Sprintf("ringkv has no key in %q, but a part of that folder is still in Consul: "+
			"use Consul's client, or see ringkv folders", name)}
	}
	trimmed := strings.TrimLeft(name, "/")
	if trimmed != name {
		if err := c.checkNotMeant(ctx, name, trimmed, "leave out the leading slash"); err != nil {
			return err
		}
	}
	if isFolder(name) {
		return nil
	}
	return c.checkNotMeant(ctx, name, trimmed+"/", "a folder's name ends in a slash")
}

// checkNotMeant returns an error with advice if the key or folder similar exists. A failure to find out is no
// error: name itself is known to be empty, and the token may be only for that.
func (c *Client) checkNotMeant(ctx context.Context, name, similar, advice string) error {
	r := Request{Path: "/kv/", Key: similar}
	if isFolder(similar) {
		r.Path, r.Query = "/list/", url.Values{"limit": {"1"}}
	}
	var got result
	failure := c.callOnce(ctx, r, got.decode)
	for wait := minBackoff; failure != nil && failure.Retryable; wait *= 2 {
		if wait > maxBackoff || !c.shouldRetry(ctx, failure) || !pause(ctx, wait) {
			break
		}
		failure = c.callOnce(ctx, r, got.decode)
	}
	exists := got.Version != "" || len(got.Keys)+len(got.Folders) > 0 || got.inConsul
	if failure != nil && failure.Response != nil {
		exists = failure.Response.StatusCode == http.StatusNotImplemented // it is Consul's
	}
	if !exists {
		return ctx.Err()
	}
	return &Error{Detail: fmt.Sprintf("there is no key at %q, but there is %q: %s", name, similar, advice)}
}

func isFolder(name string) bool { return name == "" || strings.HasSuffix(name, "/") }

// leavesOutPrefixes reports whether a response is missing prefixes that are in Consul.
func leavesOutPrefixes(h http.Header) bool { return h.Get("Ringkv-In-Consul") != "" }
