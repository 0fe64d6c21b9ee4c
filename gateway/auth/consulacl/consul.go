package consulacl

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

	"ringkv/gateway/auth/consulacl/internal/keyrules"
	"ringkv/hashring/base/keyname"

	"github.com/hashicorp/consul/api"
)

// A Permission is a level of access that a Consul ACL policy grants on a key.
type Permission string

// The permissions. Each implies those before it.
const (
	Read  Permission = "read"
	List  Permission = "list" // only for a prefix: see list.go
	Write Permission = "write"
)

var accesses = map[Permission]keyrules.Access{Read: keyrules.Read, List: keyrules.List, Write: keyrules.Write}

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

	// unasked has the questions whose keys Consul refuses in a transaction. They are not allowed: see names.go.
	unasked []Question
}

// Self is what Consul tells a token about itself.
type Self struct {
	Accessor    string
	Description string // see Control.Describe
	// Created tells the token from an earlier or later one with the same accessor. Its times never change.
	Created time.Time
	Expires time.Time // zero if the token never expires

	IsManagement bool // the token has only the built-in policy that allows everything
	HasScope     bool // the token is in a namespace or partition of Consul Enterprise
}

func (s Self) isExpired(now time.Time) bool { return !s.Expires.IsZero() && !now.Before(s.Expires) }

// These are the IDs of Consul's anonymous token, and of its policy global-management, whose rules can't be changed.
const (
	anonymousAccessor = "00000000-0000-0000-0000-000000000002"
	globalManagement  = "00000000-0000-0000-0000-000000000001"
)

// A Consul evaluates the ACL policies of tokens.
type Consul interface {
	// Ask evaluates at most AtOnce questions about a token, which must not be empty.
	Ask(ctx context.Context, token string, questions []Question) (Answer, error)
	// ReadSelf returns what Consul says about a token, which must not be empty. Every token may read itself.
	ReadSelf(ctx context.Context, token string) (Self, error)
	// ReadPolicies returns the policies of the token with an accessor. The program's own token needs acl:read.
	ReadPolicies(ctx context.Context, accessor string) (Policies, error)
	// ReadRevision returns the current revision of the ACLs. The program's own token needs acl:read.
	ReadRevision(ctx context.Context) (Revision, error)
	// ReadSettings returns the settings of the agent. The program's own token needs agent:read.
	ReadSettings(ctx context.Context) (AgentSettings, error)
	// MayRegister reports whether a token has service:write on one of the services. It is false if Consul doesn't tell.
	MayRegister(ctx context.Context, token string, services []string) bool
	// DeniesList reports whether the servers deny a token a list of a prefix, which should have few keys.
	DeniesList(ctx context.Context, token, prefix string) (bool, error)
	// Scope returns the namespace and partition of the cluster's keys and tokens.
	Scope() Scope
}

type agent struct {
	client   *api.Client
	config   *api.Config // as the client has completed it
	ownToken func() string
}

// NewConsul returns a Consul that calls the agent in config. ownToken returns the program's current token, which
// is sent only to read policies and settings.
func NewConsul(config *api.Config, ownToken func() string) (Consul, error) {
	config.Transport.MaxIdleConnsPerHost = maxCalls
	client, err := api.NewClient(config)
	if err != nil {
		return nil, fmt.Errorf("set up the Consul client from CONSUL_ variables: %w", err)
	}
	config.HttpClient.Transport = refusalTransport{config.HttpClient.Transport}
	return agent{client, config, ownToken}, nil
}

// withToken returns the options of a consistent read. Without that mode, a new leader responds while it still replays its log:
// it then rejects valid tokens, and accepts deleted ones.
func withToken(ctx context.Context, token string) *api.QueryOptions {
	return (&api.QueryOptions{Token: token, RequireConsistent: true}).WithContext(ctx)
}

// Ask sends a read-only transaction with the client's token. Consul checks ACLs before anything
// else: check-index needs key:read, and check-not-exists needs key:write. It doesn't matter whether
// the keys exist in Consul.
//
// The transaction goes to the leader. ?stale would spread the load over all servers, but a follower
// may not know a new token yet, and a server that is starting may know none at all. See also withToken.
//
// Each operation names the cluster's Scope. Consul Enterprise would otherwise take the token's own namespace and
// partition, where it may well write all keys. Other editions ignore both fields.
func (a agent) Ask(ctx context.Context, token string, questions []Question) (Answer, error) {
	if slices.ContainsFunc(questions, func(q Question) bool { return q.Permission == List }) {
		return a.askAboutLists(ctx, token, questions)
	}
	verbs := map[Permission]api.KVOp{Read: api.KVCheckIndex, Write: api.KVCheckNotExists}
	ops, scope := make(api.TxnOps, len(questions)), a.Scope()
	for i, q := range questions {
		ops[i] = &api.TxnOp{KV: &api.KVTxnOp{Verb: verbs[q.Permission], Key: q.Key,
			Namespace: scope.Namespace, Partition: scope.Partition}}
	}
	_, resp, _, err := a.client.Txn().Txn(ops, withToken(ctx, token))
	if forbidden := forbiddenError(""); errors.As(err, &forbidden) {
		answer := Answer{Unknown: true}
		if !strings.Contains(string(forbidden), errUnknownToken.Consul) {
			answer.Strange = string(forbidden)
		}
		return answer, nil
	}
	refusal, _ := errors.AsType[api.StatusError](err)
	badName := keyname.IsTxnRefusal(refusal.Body)
	switch {
	case err == nil:
		return parseTxnErrors(resp.Errors, questions), nil
	case !badName && refusal.Code != http.StatusRequestEntityTooLarge:
	case badName && slices.ContainsFunc(questions, func(q Question) bool { return keyname.TxnMayRefuse(q.Key) }):
		return a.askWithout(ctx, token, questions, keyname.TxnMayRefuse)
	case len(questions) > 1:
		return a.askInHalves(ctx, token, questions)
	case len(questions) == 1 && questions[0].Key != unmatchedKey:
		return a.askWithout(ctx, token, questions, func(string) bool { return true })
	}
	return Answer{}, err
}

// askWithout is Ask without the keys that Consul refuses. Another key stands in for them, so that the leader confirms
// the token even if no question is left.
func (a agent) askWithout(ctx context.Context, token string, questions []Question, isRefused func(key string) bool) (
	Answer, error,
) {
	sent := slices.Clone(questions)
	for i, q := range questions {
		if isRefused(q.Key) {
			sent[i].Key = unmatchedKey
		}
	}
	answer, err := a.Ask(ctx, token, sent)
	for i := range answer.Allowed {
		if sent[i] != questions[i] {
			answer.Allowed[i], answer.unasked = false, append(answer.unasked, questions[i])
		}
	}
	return answer, err
}

// askInHalves is for a transaction that is too large, or has a name that Consul refuses by a rule which package keyname
// lacks. Before Consul 1.14, a transaction has 64 operations at most.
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
	return Answer{Allowed: append(first.Allowed, second.Allowed...), unasked: append(first.unasked, second.unasked...),
		Name: cmp.Or(first.Name, second.Name), Strange: cmp.Or(first.Strange, second.Strange)}, nil
}

// ReadSelf implements Consul.
func (a agent) ReadSelf(ctx context.Context, token string) (Self, error) {
	self, _, err := a.client.ACL().TokenReadSelf(withToken(ctx, token))
	if err != nil {
		return Self{}, err
	}
	found := Self{Accessor: self.AccessorID, Description: descriptionOf(self), Created: self.CreateTime,
		HasScope: self.Namespace != "" || self.Partition != "",
		IsManagement: len(self.Policies) == 1 && self.Policies[0].ID == globalManagement && len(self.Roles) == 0 &&
			len(self.TemplatedPolicies) == 0}
	if self.ExpirationTime != nil {
		found.Expires = *self.ExpirationTime
	}
	return found, nil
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

// refusalTransport turns a 403 response into a forbiddenError, and other refusals into an api.StatusError, because
// the errors of a transaction in Consul's client don't expose the status. A 409 is a transaction's ordinary result.
type refusalTransport struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t refusalTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(r)
	if err != nil || resp.StatusCode/100 != 4 || resp.StatusCode == http.StatusConflict {
		return resp, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if err != nil {
		return nil, err
	} else if resp.StatusCode == http.StatusForbidden {
		return nil, forbiddenError(text)
	}
	return nil, api.StatusError{Code: resp.StatusCode, Body: strings.TrimSpace(string(text))}
}

// refusalStatus returns the HTTP status with which Consul has refused a call, or 0 if err is another error.
func refusalStatus(err error) int {
	if _, forbidden := errors.AsType[forbiddenError](err); forbidden {
		return http.StatusForbidden
	} else if status, _ := errors.AsType[api.StatusError](err); status.Code/100 == 4 {
		return status.Code
	}
	return 0
}
