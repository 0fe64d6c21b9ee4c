package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file rejects a gateway of 0.13 that still has -consul-keys. Under those names, its exports and its history have
// values that no client of Consul's API has seen, and the commands would take them for current ones.

var errPins = &Failure{NoEffect: true, Detail: "this cluster still has -consul-keys, which this ringkv " +
	"doesn't support. On 0.13, add each of those folders to -from-consul at all gateways, and then remove -consul-keys. " +
	"The changelog has other steps for a folder inside an adopted one, for other prefixes, for suffixes, and for a cluster " +
	"that is upgraded already. Until then, use the ringkv of 0.13"}

// rejectPins returns errPins if the response to a read may have such values. It sends requests only if that response
// says that Consul has some of the keys.
func (c *Client) rejectPins(ctx context.Context, r Request, response http.Header) error {
	if !isRead(r) {
		return nil
	} else if response.Get(keyname.WarningNameHeader) == "shadowed" {
		return errPins
	}
	return c.rejectPinsAmong(ctx, cmp.Or(r.Key, r.Query.Get("prefix")), response.Get(inConsulHeader))
}

// rejectPinsAmong is rejectPins for a response about a prefix, whose inConsulHeader is leftOut.
func (c *Client) rejectPinsAmong(ctx context.Context, prefix, leftOut string) error {
	if leftOut == "" || c.hasNoPins.Load() {
		return nil
	}
	var table struct {
		Pins []string `json:"consul_keys"`
	}
	_, err := c.FetchJSON(ctx, Request{Path: "/kv/", Key: record.FoldersKey, Query: url.Values{"raw": {""}}}, &table)
	if len(table.Pins) > 0 {
		return errPins
	}
	if f, failed := errors.AsType[*Failure](err); failed && f.Transient {
		return err
	} else if failed && !f.Missing { // the token may be for one folder
		return c.probePins(ctx, prefix, splitLeftOut(leftOut))
	}
	c.hasNoPins.Store(true)
	return nil
}

// probePins tells pins from folders of -from-consul among the names that a response about a prefix has left out. The
// read of a pin's name gets the warning that the key is shadowed, even if there is none.
func (c *Client) probePins(ctx context.Context, prefix string, names []string) error {
	for _, name := range names {
		if name == "*" || name == "..." {
			continue
		} else if strings.HasPrefix(name, "*") {
			return errPins
		}
		// One of the two begins with the other. The token may read the longer one.
		_, err := c.FetchJSON(ctx, Request{Path: "/kv/", Key: max(name, prefix)}, new(any))
		if f, failed := errors.AsType[*Failure](err); failed && (f == errPins || f.Transient) {
			return err
		}
	}
	return nil
}
