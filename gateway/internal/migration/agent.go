package migration

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/poll"
)

// An agent sends requests to Consul on behalf of one client, with that client's token. Consul's own
// client isn't used, because it reads a list into memory as a whole.
type agent struct {
	consul Consul
	header http.Header
	// retries is how often a request is repeated that Consul has refused because of one of its limits.
	retries int
}

// moverRetries lets a mover outlast a minute or more of refusals. Its requests in flight compete for Consul's rate.
const moverRetries = 60

// passedOn are the headers of a client that Consul gets, besides its token.
var passedOn = []string{"Content-Type", "Cache-Control", "X-Consul-Namespace", "X-Consul-Partition"}

func (m *Migration) agentFor(r *http.Request) agent {
	header := http.Header{}
	for _, name := range passedOn {
		if values := r.Header[name]; values != nil {
			header[name] = values
		}
	}
	// Without a token, the agent would use its default token, which may allow more.
	header.Set(tokenHeader, cmp.Or(httpapi.TokenOf(r), anonymous))
	return agent{consul: m.Consul, header: header}
}

const (
	tokenHeader    = "X-Consul-Token"
	indexHeader    = "X-Consul-Index"
	filteredHeader = "X-Consul-Results-Filtered-By-Acls"
	anonymous      = "anonymous"
)

// send returns Consul's response, whatever its status. Only the path of to is used. The parameter
// via=ringkv lets operators find, in the agents' logs, the clients that still ask Consul directly.
func (a agent) send(ctx context.Context, method string, to url.URL, query url.Values, body []byte) (
	*http.Response, error,
) {
	sent := url.Values{}
	maps.Copy(sent, query)
	sent.Del("token")
	sent.Set("via", "ringkv")
	target := url.URL{Path: to.Path, RawPath: to.RawPath, RawQuery: sent.Encode()}
	return retryOverloaded(ctx, a, func(ctx context.Context) (*http.Response, error) {
		req, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		req.Header = a.header
		return a.consul.Send(req)
	})
}

// retryOverloaded repeats a call that Consul has refused as overloaded, up to a.retries times.
func retryOverloaded[T any](ctx context.Context, a agent, call func(context.Context) (T, error)) (T, error) {
	backoff := poll.Backoff{First: 100 * time.Millisecond, Last: 2 * time.Second, Random: rand.Float64}
	for left := a.retries; ; left-- {
		result, err := call(ctx)
		if err == nil || left == 0 || !isOverloaded(err) && httpapi.ProblemOf(err).Outcome != httpapi.Overloaded {
			return result, err
		}
		poll.Pause(ctx, backoff.Next())
	}
}

// refusalOf turns an error response of Consul into an error with the same status and text.
func refusalOf(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1000)) // a part of it will do
	p := &httpapi.Problem{Outcome: httpapi.NotReady, Status: resp.StatusCode, Consul: string(text),
		Detail: fmt.Sprintf("Consul responds %d: %s", resp.StatusCode, bytes.TrimSpace(text))}
	if resp.StatusCode == http.StatusForbidden {
		p.Outcome = httpapi.Forbidden
	} else if resp.StatusCode < http.StatusInternalServerError {
		p.Outcome = httpapi.BadRequest
	}
	return p
}

var txnURL = url.URL{Path: "/v1/txn"}

// keyURL returns the path of a key. If that isn't clean, Consul would redirect, unless it is escaped.
func keyURL(key string) url.URL {
	u := url.URL{Path: "/v1/kv/" + key}
	if httpapi.CleanPath(u.Path) != u.Path {
		u.RawPath = "/v1/kv/" + strings.ReplaceAll(url.PathEscape(key), ".", "%2E")
	}
	return u
}

// get decodes the response to a GET. It leaves into alone if the status is 404.
func (a agent) get(ctx context.Context, from url.URL, into any) error {
	resp, err := a.send(ctx, http.MethodGet, from, url.Values{"consistent": {""}}, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return unreadable(json.NewDecoder(resp.Body).Decode(into))
	case http.StatusNotFound:
		return nil
	}
	return refusalOf(resp)
}

func unreadable(err error) error {
	if err != nil {
		return notReady("the response of Consul breaks off, or can't be parsed: %v", err)
	}
	return nil
}

// A rollback is a transaction that Consul has refused, because of one operation or more.
type rollback struct {
	consul.TxnError // the first
	all             consul.TxnErrors
}

func (r *rollback) Error() string { return r.What }

// denied reports whether the token lacks a right.
func (r *rollback) denied() bool { return strings.Contains(r.What, "Permission denied") }

// delayed returns the indexes of the operations that a lock delay has refused.
func (r *rollback) delayed() (ops []int) {
	for _, e := range r.all {
		if e != nil && strings.HasSuffix(e.What, "due to lock delay") {
			ops = append(ops, e.OpIndex)
		}
	}
	return ops
}

// delayed returns the keys that have a lock delay. Consul shows one only by the reason for which it refuses an
// acquisition, so this tries some that can't succeed. A token that may not write the keys learns nothing.
func (a agent) delayed(ctx context.Context, keys []string) (found []string, _ error) {
	for some := range slices.Chunk(keys, maxTxnOps) {
		ops := make([]*consul.KVTxnOp, len(some))
		for i, key := range some {
			ops[i] = &consul.KVTxnOp{Verb: consul.KVLock, Key: key} // without a session
		}
		_, err := a.txn(ctx, ops...)
		if refused, ok := errors.AsType[*rollback](err); ok {
			for _, i := range refused.delayed() {
				if i < len(some) {
					found = append(found, some[i])
				}
			}
		} else if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// txn runs a transaction, and returns the ModifyIndex of its last result. If Consul rolls it back, the
// error is a *rollback.
func (a agent) txn(ctx context.Context, ops ...*consul.KVTxnOp) (index uint64, err error) {
	type wrapped struct{ KV *consul.KVTxnOp }
	request := make([]wrapped, len(ops))
	for i, op := range ops {
		request[i].KV = op
	}
	body, err := json.Marshal(request)
	if err != nil {
		return 0, err
	}
	resp, err := a.send(ctx, http.MethodPut, txnURL, nil, body)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusConflict {
		return 0, refusalOf(resp)
	}
	var result consul.TxnResponse
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil {
		return 0, unreadable(err)
	}
	if len(result.Errors) > 0 && result.Errors[0] != nil {
		return 0, &rollback{*result.Errors[0], result.Errors}
	} else if resp.StatusCode != http.StatusOK {
		return 0, unreadable(errors.New("a rollback without a reason"))
	}
	if n := len(result.Results); n > 0 && result.Results[n-1].KV != nil {
		index = result.Results[n-1].KV.ModifyIndex
	}
	return index, nil
}

// list requests the keys that begin with prefix. The caller closes the result.
func (a agent) list(ctx context.Context, prefix string, query url.Values) (*listing, error) {
	resp, err := a.send(ctx, http.MethodGet, keyURL(prefix), query, nil)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusNotFound {
		defer resp.Body.Close()
		return nil, refusalOf(resp)
	}
	return newListing(resp.StatusCode, resp.Header, resp.Body), nil
}

// A listing is the response to a list in Consul's API, which is decoded as it arrives.
type listing struct {
	header  http.Header
	body    io.ReadCloser
	decoder *json.Decoder // nil at the end
	begun   bool
}

func newListing(status int, header http.Header, body io.ReadCloser) *listing {
	l := &listing{header: header, body: body}
	if status == http.StatusOK {
		l.decoder = json.NewDecoder(body)
	}
	return l
}

func (l *listing) index() uint64 {
	index, _ := strconv.ParseUint(l.header.Get(indexHeader), 10, 64)
	return index
}

func (l *listing) filtered() bool { return strings.EqualFold(l.header.Get(filteredHeader), "true") }

// next decodes the next element. It returns false without an error only after a complete list.
func (l *listing) next(into any) (bool, error) {
	if l.decoder == nil {
		return false, nil
	}
	if !l.begun {
		l.begun = true
		if err := l.expect('['); err != nil {
			return false, err
		}
	}
	if l.decoder.More() {
		err := listError(l.decoder.Decode(into))
		return err == nil, err
	}
	err := l.expect(']')
	l.decoder = nil
	_, _ = io.CopyN(io.Discard, l.body, 16) // reaching the end frees the connection for the next request
	return false, err
}

func (l *listing) expect(delimiter json.Delim) error {
	token, err := l.decoder.Token()
	if err == nil && token != delimiter {
		err = fmt.Errorf("want %v", delimiter)
	}
	return listError(err)
}

// listError keeps the cause if a list of ringkv has failed half-way.
func listError(err error) error {
	if failed, ok := errors.AsType[localError](err); ok {
		return failed.error
	}
	return unreadable(err)
}

func (l *listing) close() { _ = l.body.Close() } // nothing was written, so nothing can be lost
