package acltest

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
)

// Rules are the key_prefix rules of a token's policy. The longest matching prefix applies.
type Rules map[string]consulacl.Permission

// A Consul is an in-memory fake of Consul's ACLs.
type Consul struct {
	// KeyByKey hides the policies, so that Consul is asked about each key. Set it before the first request.
	KeyByKey bool

	mu    sync.Mutex // guards rules and down
	rules map[string]Rules
	down  bool
}

// NewConsul returns a Consul that knows the tokens which are the keys of rules.
func NewConsul(rules map[string]Rules) *Consul { return &Consul{rules: rules} }

// Forget deletes a token.
func (c *Consul) Forget(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.rules, token)
}

// Grant replaces the rules of a token.
func (c *Consul) Grant(token string, rules Rules) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rules[token] = rules
}

// End starts an outage: all later calls fail.
func (c *Consul) End() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down = true
}

// accessorPrefix and a token in hexadecimal make its accessor.
const accessorPrefix = "accessor-"

// rulesOf returns the rules of a token, or the error of a call about it.
func (c *Consul) rulesOf(token string) (Rules, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rules, known := c.rules[token]
	if c.down {
		return nil, errDown
	} else if !known && token != "anonymous" {
		return nil, api.StatusError{Code: http.StatusForbidden, Body: "ACL not found"}
	}
	return rules, nil
}

var errDown = errors.New("Consul is down")

// ReadSelf implements consulacl.Consul. The tokens never expire.
func (c *Consul) ReadSelf(_ context.Context, token string) (consulacl.Self, error) {
	if _, err := c.rulesOf(token); err != nil {
		return consulacl.Self{}, err
	}
	return consulacl.Self{Accessor: accessorPrefix + hex.EncodeToString([]byte(token))}, nil
}

// ReadPolicies implements consulacl.Consul.
func (c *Consul) ReadPolicies(_ context.Context, accessor string) (consulacl.Policies, error) {
	if c.KeyByKey {
		return consulacl.Policies{}, api.StatusError{Code: http.StatusNotFound}
	}
	token, _ := hex.DecodeString(strings.TrimPrefix(accessor, accessorPrefix)) // ReadSelf has made it
	rules, err := c.rulesOf(string(token))
	found := consulacl.Policies{DefaultPolicy: "deny"}
	for prefix, p := range rules {
		found.All = append(found.All, consulacl.Policy{Rules: fmt.Sprintf("key_prefix %q { policy = %q }", prefix, cmp.Or(p, "deny"))})
	}
	return found, err
}

// ReadRevision implements consulacl.Consul. It fails, so that each token is renewed by a call of its own.
func (c *Consul) ReadRevision(context.Context) (consulacl.Revision, error) {
	return consulacl.Revision{}, errors.ErrUnsupported
}

// ReadSettings implements consulacl.Consul.
func (c *Consul) ReadSettings(context.Context) (consulacl.AgentSettings, error) {
	return consulacl.AgentSettings{Datacenter: "dc1", IsPrimary: true}, nil
}

// MayRegister implements consulacl.Consul. The tokens have rules only for keys.
func (c *Consul) MayRegister(context.Context, string, []string) bool { return false }

// Scope implements consulacl.Consul.
func (c *Consul) Scope() consulacl.Scope {
	return consulacl.Scope{Namespace: "default", Partition: "default"}
}

// Ask implements consulacl.Consul.
func (c *Consul) Ask(_ context.Context, token string, questions []consulacl.Question) (
	a consulacl.Answer, err error,
) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down {
		return a, errDown
	}
	rules, known := c.rules[token]
	a.Unknown = !known && token != "anonymous"
	for _, q := range questions {
		rule, longest := consulacl.Permission(""), -1
		for prefix, p := range rules {
			if strings.HasPrefix(q.Key, prefix) && len(prefix) > longest {
				rule, longest = p, len(prefix)
			}
		}
		a.Allowed = append(a.Allowed, q.Key != "" && (rule == consulacl.Write || rule == q.Permission)) // "Must provide key"
	}
	return a, nil
}

// Start returns a Control for that value of -trust, which runs until the test ends.
func Start(t testing.TB, trust string, c consulacl.Consul) *consulacl.Control {
	t.Helper()
	o := consulacl.Options{Consul: c, Placement: "ringkv/placement", Addr: "127.0.0.1:1",
		Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()}
	if err := o.Trust.Set(trust); err != nil {
		t.Fatal(err)
	}
	control := consulacl.New(o)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); _ = control.Run(ctx) }()
	t.Cleanup(func() { stop(); <-ended })
	return control
}

// DeniesList implements consulacl.Consul, without acl.enable_key_list_policy.
func (*Consul) DeniesList(context.Context, string, string) (bool, error) { return false, nil }
