package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"
)

// A Permission is what a policy of Consul can allow for a key.
type Permission string

// The permissions. Whoever may write a key may read it.
const (
	Read  Permission = "read"
	Write Permission = "write"
)

// A Question is whether a token has a permission.
type Question struct {
	Key string
	Permission
}

// An Answer is what Consul says to the questions about one token.
type Answer struct {
	Unknown bool   // there is no such token, or none any more: nothing is allowed
	Allowed []bool // by question
	Name    string // how Consul calls the token if it denies something
	Strange string // what Consul said, if that is none of its known answers
}

// A Consul says what tokens may do.
type Consul interface {
	// Ask asks AtOnce questions at most, about a token that isn't empty.
	Ask(ctx context.Context, token string, questions []Question) (Answer, error)
}

type agent struct{ client *api.Client }

// NewConsul returns the Consul that config describes. The token in config isn't used.
func NewConsul(config *api.Config) (Consul, error) {
	config.Transport.MaxIdleConnsPerHost = maxCalls
	client, err := api.NewClient(config)
	if err != nil {
		return nil, fmt.Errorf("set up the Consul client from CONSUL_ variables: %w", err)
	}
	config.HttpClient.Transport = refusals{config.HttpClient.Transport}
	return agent{client}, nil
}

// Ask asks by a transaction that only reads. Consul checks the token's rights before all else:
// check-index needs key:read, and check-not-exists key:write. It doesn't matter whether Consul has
// the keys.
//
// With ?stale, all servers could answer. But some don't know a token yet that was just made, and a
// server that starts may know none at all.
func (a agent) Ask(ctx context.Context, token string, questions []Question) (Answer, error) {
	verbs := map[Permission]api.KVOp{Read: api.KVCheckIndex, Write: api.KVCheckNotExists}
	ops := make(api.TxnOps, len(questions))
	for i, q := range questions {
		ops[i] = &api.TxnOp{KV: &api.KVTxnOp{Verb: verbs[q.Permission], Key: q.Key}}
	}
	_, said, _, err := a.client.Txn().Txn(ops, (&api.QueryOptions{Token: token}).WithContext(ctx))
	if refusal := refusal(""); errors.As(err, &refusal) {
		answer := Answer{Unknown: true}
		if !strings.Contains(string(refusal), errStranger.Consul) {
			answer.Strange = string(refusal)
		}
		return answer, nil
	}
	if err != nil && len(questions) > 1 && strings.Contains(err.Error(), "too many operations") {
		return a.askInHalves(ctx, token, questions)
	}
	if err != nil {
		return Answer{}, err
	}
	return answerOf(said.Errors, questions), nil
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

// answerOf reads the errors of a transaction. Those that speak of a key's value mean that the token
// may ask.
func answerOf(all api.TxnErrors, questions []Question) (a Answer) {
	a.Allowed = make([]bool, len(questions))
	for i := range a.Allowed {
		a.Allowed[i] = true
	}
	for _, e := range all {
		if e.OpIndex < 0 || e.OpIndex >= len(questions) {
			return Answer{Allowed: make([]bool, len(questions)), Strange: e.What}
		}
		// A key may have any name.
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

// A refusal is the text of a 403.
type refusal string

func (r refusal) Error() string { return string(r) }

// refusals makes errors of answers that are a 403: those of Consul's client don't tell the status.
type refusals struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t refusals) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(r)
	if err != nil || resp.StatusCode != http.StatusForbidden {
		return resp, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if err != nil {
		return nil, err
	}
	return nil, refusal(text)
}
