package acltest

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
)

// Rules are the key_prefix rules of a token's policy. The longest matching prefix applies.
type Rules map[string]consulacl.Permission

// A Consul is an in-memory fake of Consul's ACLs.
type Consul struct {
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

// ReadSelf implements consulacl.Consul. The tokens have no accessor, and never expire.
func (c *Consul) ReadSelf(context.Context, string) (consulacl.Self, error) {
	return consulacl.Self{}, nil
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
		return a, errors.New("Consul is down")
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
