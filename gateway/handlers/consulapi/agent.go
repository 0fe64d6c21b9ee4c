package consulapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
)

// Headers of Consul's API.
const (
	IndexHeader    = "X-Consul-Index"
	FilteredHeader = "X-Consul-Results-Filtered-By-Acls"
	tokenHeader    = "X-Consul-Token"
)

// anonymousToken is the token that Consul treats as no token.
const anonymousToken = "anonymous"

// MaxTxnOps is the number of operations that every version of Consul accepts in one transaction.
const MaxTxnOps = 64

// A Sender sends requests to the local Consul agent. *consulproxy.Proxy implements it, and documents the method.
type Sender interface {
	Send(r *http.Request) (*http.Response, error)
}

// An Agent sends requests to Consul on behalf of one client, with that client's token. Consul's own Go client isn't
// used, because it reads a whole list into memory.
type Agent struct {
	sender Sender
	header http.Header
	// RetryTime is how long a request is repeated while Consul rejects it because of a rate or connection limit.
	RetryTime time.Duration
	// Pacer spaces the requests of a bulk job. It is nil for a client's requests.
	Pacer *Pacer
}

// forwardedHeaders are the headers of a client's request that Consul gets, besides the token.
var forwardedHeaders = []string{"Content-Type", "Cache-Control", "X-Consul-Namespace", "X-Consul-Partition"}

// AgentFor returns the Agent that acts for the client of r.
func AgentFor(sender Sender, r *http.Request) Agent {
	header := http.Header{}
	for _, name := range forwardedHeaders {
		if values := r.Header[name]; values != nil {
			header[name] = values
		}
	}
	// Without a token, Consul's agent would use its default token, which may allow more than the client may do.
	header.Set(tokenHeader, cmp.Or(httpapi.TokenOf(r), anonymousToken))
	return Agent{sender: sender, header: header}
}

// IsAnonymous reports whether the client has sent no token.
func (a Agent) IsAnonymous() bool { return a.header.Get(tokenHeader) == anonymousToken }

// Identity returns a text that is equal for two agents only if Consul gives them the same answers. It contains the
// token, so it must not be logged.
func (a Agent) Identity() string { return fmt.Sprintf("%q", a.header) }

// Send returns Consul's response, whatever its status. Only the path of to is used. It adds the parameter via=ringkv,
// so that operators can find the clients that still ask Consul directly in the agents' logs.
func (a Agent) Send(ctx context.Context, method string, to url.URL, query url.Values, body []byte) (
	*http.Response, error,
) {
	sent := url.Values{}
	for name, values := range query {
		if IsSafeParameter(name) { // Consul ignores all others for keys and transactions
			sent[name] = values
		}
	}
	sent.Del("token")
	sent.Set("via", "ringkv")
	target := url.URL{Path: to.Path, RawPath: to.RawPath, RawQuery: sent.Encode()}
	return Call(ctx, a, func(ctx context.Context) (*http.Response, error) {
		req, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		req.Header = a.header
		return a.sender.Send(req)
	})
}

// IsDenied reports whether an error of Consul's Go client says that the token lacks a permission.
func IsDenied(err error) bool {
	refused, ok := errors.AsType[consul.StatusError](err)
	return ok && refused.Code == http.StatusForbidden
}

// IsOverloaded reports whether an error of Consul's Go client says that a rate or connection limit was reached.
func IsOverloaded(err error) bool {
	refused, ok := errors.AsType[consul.StatusError](err)
	return ok && (refused.Code == http.StatusTooManyRequests || refused.Code == http.StatusServiceUnavailable)
}

// ErrorOf turns an error response of Consul into an error with the same status and text.
func ErrorOf(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1000)) // after a read error, a part of the text will do
	p := &httpapi.Problem{Outcome: httpapi.NotReady, Status: resp.StatusCode, Consul: string(text),
		Detail: fmt.Sprintf("Consul responds %d: %s", resp.StatusCode, bytes.TrimSpace(text))}
	if resp.StatusCode == http.StatusForbidden {
		p.Outcome = httpapi.Forbidden
	} else if keyname.IsTxnRefusal(p.Consul) || strings.HasPrefix(p.Consul, "invalid key name") { // the latter has a 500
		p.Outcome = httpapi.BadKey
	} else if resp.StatusCode < http.StatusInternalServerError {
		p.Outcome = httpapi.BadRequest
	}
	return p
}

// RefusesName reports whether an error of an Agent says that Consul doesn't take the name of a key.
func RefusesName(err error) bool {
	return err != nil && httpapi.ProblemOf(err).Outcome == httpapi.BadKey
}

// Unreadable explains to a client an error in reading or parsing a response of Consul. It returns nil if err is nil.
func Unreadable(err error) error {
	if err != nil {
		return httpapi.NotReadyf("the response of Consul breaks off, or can't be parsed: %v", err)
	}
	return nil
}

// TxnURL is the path of transactions.
var TxnURL = url.URL{Path: "/v1/txn"}

// GetAll returns the elements of the JSON array that a consistent GET responds with. After a 404 there are none.
func GetAll[T any](ctx context.Context, a Agent, from url.URL) (found []T, _ error) {
	resp, err := a.Send(ctx, http.MethodGet, from, url.Values{"consistent": {""}}, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		err := json.NewDecoder(resp.Body).Decode(&found)
		return found, Unreadable(err)
	case http.StatusNotFound:
		return nil, nil
	}
	return nil, ErrorOf(resp)
}

// A Rollback is the error of a transaction that Consul has refused.
type Rollback struct {
	consul.TxnError // why the first of the failed operations has failed
	all             consul.TxnErrors
}

func (r *Rollback) Error() string { return r.What }

// IsDenied reports whether the transaction failed because the token lacks a permission.
func (r *Rollback) IsDenied() bool { return strings.Contains(r.What, "Permission denied") }

// DelayedOps returns the indexes of the operations that failed because of a lock delay.
func (r *Rollback) DelayedOps() (ops []int) {
	for _, e := range r.all {
		if e != nil && strings.HasSuffix(e.What, "due to lock delay") {
			ops = append(ops, e.OpIndex)
		}
	}
	return ops
}

var errDelayDenied = httpapi.Forbidden.WithDetail("can't check whether a lock delay is running, since Consul shows that " +
	"only to a token that may write the lock: use a token with write permission for the folder")

// DelayedKeys returns those of the keys that have a lock delay in Consul. Consul shows a lock delay only as the reason
// for refusing an acquisition, so this sends acquisitions that can't succeed. If the token may not write one of the
// keys, the error is a 403.
func (a Agent) DelayedKeys(ctx context.Context, keys []string) (found []string, _ error) {
	for some := range slices.Chunk(keys, MaxTxnOps) {
		ops := make([]*consul.KVTxnOp, len(some))
		for i, key := range some {
			ops[i] = &consul.KVTxnOp{Verb: consul.KVLock, Key: key} // fails in any case, since it has no session
		}
		_, err := a.Txn(ctx, ops...)
		if refused, ok := errors.AsType[*Rollback](err); ok {
			if refused.IsDenied() {
				return nil, errDelayDenied
			}
			for _, i := range refused.DelayedOps() {
				if i < len(some) {
					found = append(found, some[i])
				}
			}
		} else if RefusesName(err) {
			for _, key := range some {
				if delayed, err := a.isDelayed(ctx, key); err != nil {
					return nil, err
				} else if delayed {
					found = append(found, key)
				}
			}
		} else if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// isDelayed is DelayedKeys for one key. If Consul takes the name neither in a transaction nor in a path, no client can
// lock the key there.
func (a Agent) isDelayed(ctx context.Context, key string) (bool, error) {
	if !FitsPath(key) {
		_, err := a.Txn(ctx, &consul.KVTxnOp{Verb: consul.KVLock, Key: key})
		if refused, ok := errors.AsType[*Rollback](err); ok && refused.IsDenied() {
			return false, errDelayDenied
		} else if ok {
			return len(refused.DelayedOps()) > 0, nil
		} else if RefusesName(err) {
			return false, nil
		}
		return false, err
	}
	resp, err := a.Send(ctx, http.MethodPut, KeyURL(key), url.Values{"acquire": {""}}, nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden {
		return false, errDelayDenied
	}
	if resp.StatusCode < http.StatusInternalServerError {
		return resp.StatusCode == http.StatusOK, nil // the leader answers false before it looks for the session
	} else if err = ErrorOf(resp); RefusesName(err) || strings.Contains(err.Error(), "missing session") {
		return false, nil
	}
	return false, err
}

// Txn runs a transaction, and returns the ModifyIndex of its last result. If Consul rolls the transaction back, the
// error is a *Rollback.
func (a Agent) Txn(ctx context.Context, ops ...*consul.KVTxnOp) (index uint64, err error) {
	result, err := a.sendTxn(ctx, nil, ops...)
	if n := len(result.Results); err == nil && n > 0 && result.Results[n-1].KV != nil {
		index = result.Results[n-1].KV.ModifyIndex
	}
	return index, err
}

// A txnResponse is the body of the response to a transaction.
type txnResponse struct {
	consul.TxnResponse
	ResultsFilteredByACLs bool // Consul sends no FilteredHeader for a transaction
}

// sendTxn is Txn, and returns the whole response.
func (a Agent) sendTxn(ctx context.Context, query url.Values, ops ...*consul.KVTxnOp) (result txnResponse, _ error) {
	type wrapped struct{ KV *consul.KVTxnOp }
	request := make([]wrapped, len(ops))
	for i, op := range ops {
		request[i].KV = op
	}
	body, err := json.Marshal(request)
	if err != nil {
		return result, err
	}
	resp, err := a.Send(ctx, http.MethodPut, TxnURL, query, body)
	if err != nil {
		return result, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusConflict {
		return result, ErrorOf(resp)
	}
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil {
		return result, Unreadable(err)
	}
	if len(result.Errors) > 0 && result.Errors[0] != nil {
		return result, &Rollback{*result.Errors[0], result.Errors}
	} else if resp.StatusCode != http.StatusOK {
		return result, Unreadable(errors.New("a rollback without a reason"))
	}
	return result, nil
}

// List requests the keys that begin with prefix. The caller must close the result.
func (a Agent) List(ctx context.Context, prefix string, query url.Values) (*Listing, error) {
	resp, err := a.Send(ctx, http.MethodGet, KeyURL(prefix), query, nil)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusNotFound {
		defer resp.Body.Close()
		return nil, ErrorOf(resp)
	}
	return NewListing(resp.StatusCode, resp.Header, resp.Body), nil
}
