package consulacl

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/hashicorp/consul/api"
)

// prefixesAtOnce is Consul's limit of questions in one call to authorizePath.
const prefixesAtOnce = 64

// authorizePath is the route at which an agent evaluates a token's rules by itself. It changes nothing.
const authorizePath = "/v1/internal/acl/authorize"

// A prover makes the calls to Consul that proofs and refused names need beside Consul.Ask. All of them only read.
type prover interface {
	// writablePrefixes returns those of at most prefixesAtOnce prefixes under which, in the agent's own view, a
	// token may write every key. It returns none for a token that the agent doesn't know.
	writablePrefixes(ctx context.Context, token string, prefixes []string) ([]string, error)
	// allows returns those of at most prefixesAtOnce questions that the agent allows in its own view.
	allows(ctx context.Context, token string, questions []Question) ([]Question, error)
	// onlyPolicy returns the ID of a token's policy if, according to the servers, it has one and no role. Otherwise it
	// returns "".
	onlyPolicy(ctx context.Context, token string) (string, error)
	// settings returns the agent's settings, or a forbiddenError if the program may not read them.
	settings(ctx context.Context) (agentSettings, error)
}

// An agentProver is the prover of a real agent.
type agentProver struct {
	agent
	own *api.Client // has the program's own token
}

func (a agentProver) writablePrefixes(ctx context.Context, token string, prefixes []string) (writable []string, _ error) {
	questions := make([]Question, len(prefixes))
	for i, prefix := range prefixes {
		questions[i] = Question{prefix, "write-prefix"}
	}
	allowed, err := a.allows(ctx, token, questions)
	for _, q := range allowed {
		writable = append(writable, q.Key)
	}
	return writable, err
}

var errUnrecognized = errors.New("unrecognized response from " + authorizePath)

func (a agentProver) allows(ctx context.Context, token string, asked []Question) ([]Question, error) {
	type question struct {
		Resource, Segment, Access string
		Allow                     bool `json:",omitempty"` // the response repeats each question, and adds this
	}
	var questions, answers []question
	for _, q := range asked {
		questions = append(questions, question{Resource: "key", Segment: q.Key, Access: string(q.Permission)})
	}
	body, err := json.Marshal(questions)
	if err != nil {
		return nil, err
	}
	body, err = a.post(ctx, authorizePath, token, body)
	if isUnknownToken(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	unrecognized := fmt.Errorf("%w: %.200q", errUnrecognized, body)
	if json.Unmarshal(body, &answers) != nil || len(answers) != len(questions) {
		return nil, unrecognized
	}
	var allowed []Question
	for i, answer := range answers {
		if answer.Allow {
			allowed = append(allowed, asked[i])
		}
		if answer.Allow = false; answer != questions[i] {
			return nil, unrecognized
		}
	}
	return allowed, nil
}

// post returns the body of a successful response to a POST, for which Consul's client has no method.
func (a agentProver) post(ctx context.Context, path, token string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	// The address may be the path of a Unix socket, which wouldn't survive the parsing of a URL.
	req.URL = &url.URL{Scheme: a.config.Scheme, Host: a.config.Address, Path: a.config.PathPrefix + path}
	if strings.Contains(req.URL.Host, "/") {
		req.Host = "localhost"
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("X-Consul-Token", token)
	if auth := a.config.HttpAuth; auth != nil {
		req.SetBasicAuth(auth.Username, auth.Password)
	}
	resp, err := a.config.HttpClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(resp.Body, 1<<20)); err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("POST %s: %s: %.200q", path, resp.Status, body)
	}
	return body, err
}

func (a agentProver) onlyPolicy(ctx context.Context, token string) (string, error) {
	self, _, err := a.client.ACL().TokenReadSelf((&api.QueryOptions{Token: token}).WithContext(ctx))
	if isUnknownToken(err) {
		return "", nil
	} else if err != nil || len(self.Policies) != 1 || len(self.Roles) > 0 {
		return "", err
	}
	return self.Policies[0].ID, nil
}

func (a agentProver) settings(ctx context.Context) (s agentSettings, err error) {
	_, err = a.own.Raw().Query("/v1/agent/self", &s, (&api.QueryOptions{}).WithContext(ctx))
	if status, ok := errors.AsType[api.StatusError](err); ok && status.Code == http.StatusForbidden {
		err = forbiddenError(status.Body)
	}
	return s, err
}

func isUnknownToken(err error) bool {
	forbidden, ok := errors.AsType[forbiddenError](err)
	return ok && strings.Contains(string(forbidden), errUnknownToken.Consul)
}
