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
	"strconv"
	"strings"

	"github.com/hashicorp/consul/api"
)

// This file makes the calls to the agent for which Consul's client has no suitable method. All of them only read.

const (
	// authorizePath is the route at which an agent evaluates a token's rules by itself, from its cache.
	authorizePath = "/v1/internal/acl/authorize"
	// prefixesAtOnce is Consul's limit of questions in one call to authorizePath.
	prefixesAtOnce = 64
	// maxResponse bounds the responses that call reads. The largest have the text of a token's policies.
	maxResponse = 4 << 20
)

var (
	errUnrecognized  = errors.New("unrecognized response from " + authorizePath)
	errLargeResponse = errors.New("the response has more than 4 MiB")
)

// AgentSettings are the parts of an agent's configuration that concern ACLs.
type AgentSettings struct {
	Datacenter string
	IsPrimary  bool // the datacenter is the primary one
	ListPolicy bool // acl.enable_key_list_policy
}

// ReadSettings implements Consul.
func (a agent) ReadSettings(ctx context.Context) (AgentSettings, error) {
	var self struct {
		Config      struct{ Datacenter, PrimaryDatacenter string }
		DebugConfig struct{ ACLEnableKeyListPolicy bool }
	}
	_, err := a.client.Raw().Query("/v1/agent/self", &self, (&api.QueryOptions{Token: a.ownToken()}).WithContext(ctx))
	datacenter := self.Config.Datacenter
	return AgentSettings{Datacenter: datacenter, IsPrimary: datacenter != "" && datacenter == self.Config.PrimaryDatacenter,
		ListPolicy: self.DebugConfig.ACLEnableKeyListPolicy}, err
}

// allows returns those of at most prefixesAtOnce questions that the agent allows in its own view. It returns none for a
// token that the agent doesn't know.
func (a agent) allows(ctx context.Context, token string, asked []Question) ([]Question, error) {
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
	body, _, err = a.call(ctx, http.MethodPost, url.URL{Path: authorizePath}, token, body)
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
		answer.Allow = false // the rest has to repeat the question
		if answer != questions[i] {
			return nil, unrecognized
		}
	}
	return allowed, nil
}

// call returns the body of a successful response, and its X-Consul-Index or 0. to has only a path and a query.
func (a agent) call(ctx context.Context, method string, to url.URL, token string, body []byte) ([]byte, uint64, error) {
	req, err := http.NewRequestWithContext(ctx, method, "", bytes.NewReader(body))
	if err != nil {
		return nil, 0, err
	}
	// The address may be the path of a Unix socket, which wouldn't survive the parsing of a URL.
	req.URL = &url.URL{Scheme: a.config.Scheme, Host: a.config.Address, Path: a.config.PathPrefix + to.Path,
		RawQuery: to.RawQuery}
	if strings.Contains(req.URL.Host, "/") {
		req.Host = "localhost"
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Accept-Encoding", "identity") // to compress a response would cost the agent more than to make it
	req.Header.Set("X-Consul-Token", token)
	if auth := a.config.HttpAuth; auth != nil {
		req.SetBasicAuth(auth.Username, auth.Password)
	}
	resp, err := a.config.HttpClient.Do(req)
	if err != nil {
		return nil, 0, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	switch {
	case err != nil:
		return nil, 0, err
	case resp.StatusCode != http.StatusOK:
		return nil, 0, fmt.Errorf("%s %s: %s: %.200q", method, to.Path, resp.Status, body)
	case len(body) > maxResponse:
		return nil, 0, errLargeResponse
	}
	index, _ := strconv.ParseUint(resp.Header.Get("X-Consul-Index"), 10, 64) // 0 if there is none
	return body, index, nil
}

func isUnknownToken(err error) bool { return isForbidden(err, errUnknownToken.Consul) }

func isPermissionDenied(err error) bool { return isForbidden(err, "Permission denied") }

// isForbidden reports whether err is a 403 response that contains text.
func isForbidden(err error, text string) bool {
	forbidden, ok := errors.AsType[forbiddenError](err)
	return ok && strings.Contains(string(forbidden), text)
}
