package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"
)

// A Permission is a level of access that a Consul ACL policy grants on a key.
type Permission string

// The permissions. Write implies Read.
const (
	Read  Permission = "read"
	Write Permission = "write"
)

// A Question is one authorization check: whether a token has a permission on a key.
type Question struct {
	Key string
	Permission
}

// An Answer is Consul's response to the questions about one token.
type Answer struct {
	Unknown bool   // the token doesn't exist, was deleted or has expired: nothing is allowed
	Allowed []bool // one result per question
	Name    string // how Consul refers to the token; set only if something is denied
	Strange string // the text of a response that wasn't recognized, and counts as a denial
}

// A Consul evaluates the ACL policies of tokens.
type Consul interface {
	// Ask evaluates at most AtOnce questions about a token, which must not be empty.
	Ask(ctx context.Context, token string, questions []Question) (Answer, error)
}

type agent struct {
	client *api.Client
	config *api.Config // as the client has completed it
}

// NewConsul returns a Consul that calls the agent in config. It doesn't use the token in config.
func NewConsul(config *api.Config) (Consul, error) {
	config.Transport.MaxIdleConnsPerHost = maxCalls
	client, err := api.NewClient(config)
	if err != nil {
		return nil, fmt.Errorf("set up the Consul client from CONSUL_ variables: %w", err)
	}
	config.HttpClient.Transport = forbiddenTransport{config.HttpClient.Transport}
	return agent{client, config}, nil
}

// Ask sends a read-only transaction with the client's token. Consul checks ACLs before anything
// else: check-index needs key:read, and check-not-exists needs key:write. It doesn't matter whether
// the keys exist in Consul.
//
// The transaction goes to the leader. ?stale would spread the load over all servers, but a follower
// may not know a new token yet, and a server that is starting may know none at all.
//
// Each operation names the cluster's Scope. Consul Enterprise would otherwise take the token's own namespace and
// partition, where it may well write all keys. Other editions ignore both fields.
func (a agent) Ask(ctx context.Context, token string, questions []Question) (Answer, error) {
	verbs := map[Permission]api.KVOp{Read: api.KVCheckIndex, Write: api.KVCheckNotExists}
	ops, scope := make(api.TxnOps, len(questions)), a.scope()
	for i, q := range questions {
		ops[i] = &api.TxnOp{KV: &api.KVTxnOp{Verb: verbs[q.Permission], Key: q.Key,
			Namespace: scope.Namespace, Partition: scope.Partition}}
	}
	_, resp, _, err := a.client.Txn().Txn(ops, (&api.QueryOptions{Token: token}).WithContext(ctx))
	if forbidden := forbiddenError(""); errors.As(err, &forbidden) {
		answer := Answer{Unknown: true}
		if !strings.Contains(string(forbidden), errUnknownToken.Consul) {
			answer.Strange = string(forbidden)
		}
		return answer, nil
	}
	if err != nil && len(questions) > 1 && strings.Contains(err.Error(), "too many operations") {
		return a.askInHalves(ctx, token, questions)
	}
	if err != nil {
		return Answer{}, err
	}
	return parseTxnErrors(resp.Errors, questions), nil
}

// askInHalves is for Consul before 1.14, whose transactions have 64 operations at most.
func (a agent) askInHalves(ctx context.Context, token string, questions []Question) (Answer, error) {
	half := len(questions) / 2
	first, err := a.Ask(ctx, token, questions[:half])
	if err != nil || first.Unknown {
		return first, err
	}
	second, err := a.Ask(ctx, token, questions[half:])
	if err != nil || second.Unknown {
		return second, err
	}
	return Answer{Allowed: append(first.Allowed, second.Allowed...),
		Name: cmp.Or(first.Name, second.Name), Strange: cmp.Or(first.Strange, second.Strange)}, nil
}

// Expiry implements expirer. Every token may read itself.
func (a agent) Expiry(ctx context.Context, token string) (time.Time, error) {
	self, _, err := a.client.ACL().TokenReadSelf((&api.QueryOptions{Token: token}).WithContext(ctx))
	if err != nil || self.ExpirationTime == nil {
		return time.Time{}, err
	}
	return *self.ExpirationTime, nil
}

// parseTxnErrors derives an Answer from the errors of a transaction. An error about a key's
// existence or index means that the ACL check passed.
func parseTxnErrors(all api.TxnErrors, questions []Question) (a Answer) {
	a.Allowed = slices.Repeat([]bool{true}, len(questions))
	for _, e := range all {
		if e.OpIndex < 0 || e.OpIndex >= len(questions) {
			return Answer{Allowed: make([]bool, len(questions)), Strange: e.What}
		}
		// The key is removed first, so that its name can't be mistaken for part of the message.
		what := strings.Replace(e.What, strconv.Quote(questions[e.OpIndex].Key), "", 1)
		name, isDenial := strings.CutPrefix(what, "Permission denied")
		switch {
		case isDenial:
			name, _, _ = strings.Cut(strings.TrimPrefix(name, ": "), " lacks ")
			a.Allowed[e.OpIndex], a.Name = false, name
		case strings.HasSuffix(what, "exists"), strings.HasSuffix(what, "doesn't exist"),
			strings.HasPrefix(what, "failed index check"):
		default:
			a.Allowed[e.OpIndex], a.Strange = false, e.What
		}
	}
	return a
}

// A forbiddenError is the body of a 403 response.
type forbiddenError string

func (r forbiddenError) Error() string { return string(r) }

// forbiddenTransport turns a 403 response into a forbiddenError, because the errors of Consul's
// client don't expose the status.
type forbiddenTransport struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t forbiddenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(r)
	if err != nil || resp.StatusCode != http.StatusForbidden {
		return resp, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if err != nil {
		return nil, err
	}
	return nil, forbiddenError(text)
}
