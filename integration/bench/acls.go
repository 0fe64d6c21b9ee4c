//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"ringkv/deploy/subprocess"
)

// This file sets up Consul's ACLs as the manual does, and fails a run in which a request is denied.

// aclConditions is printed below the figures of ringkv, Consul and etcd.
const aclConditions = "ringkv and Consul have ACLs with `default_policy = \"deny\"`, and reads use a read-only token. " +
	"etcd runs without authentication."

const (
	readerRules = `key_prefix "" { policy = "read" }`
	writerRules = `key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }`
)

// clientTokens are the ACL tokens of a system's clients. They are empty if the system has no ACLs.
type clientTokens struct{ reader, writer string }

func (d *deployment) clientTokens() clientTokens { return clientTokens{d.readerToken, d.token} }

// reader returns the deployment's endpoint with the read-only token.
func (d *deployment) reader() endpoint { return endpoint{d.addr, d.readerToken} }

// enableACLs chooses the management token, and returns the flag for Consul.
func (d *deployment) enableACLs() string {
	d.consul.token = rand.Text()
	return fmt.Sprintf(`-hcl=acl { enabled = true, default_policy = "deny", `+
		`tokens { initial_management = %q, agent = %[1]q } }`, d.consul.token)
}

// createTokens creates the tokens of nodes, gateways and clients, and waits until all servers know them. Until then, a
// follower would deny them.
func (d *deployment) createTokens(ctx context.Context, servers []subprocess.Consul) (err error) {
	d.programTokens = map[string]string{}
	for program, policy := range map[string]string{"kvnode": "ringkv-node", "kvgateway": "ringkv-gateway"} {
		if d.programTokens[program], err = d.grantPackaged(ctx, policy, ""); err != nil {
			return err
		}
	}
	if d.readerToken, err = d.grant(ctx, readerRules); err != nil {
		return err
	}
	if d.token, err = d.grant(ctx, writerRules); err != nil {
		return err
	}
	for _, server := range servers {
		if err := subprocess.Await(ctx, server.Name+" knows the last token", func(ctx context.Context) error {
			return subprocess.Ask(ctx, "GET", "http://"+server.Addr()+"/v1/acl/token/self?stale&token="+d.token, "", nil)
		}, d.agent...); err != nil {
			return err
		}
	}
	return expectTokenNeeded(ctx, d.consul.addr)
}

// grantPackaged returns a new token with a policy of the Debian package, and further rules.
func (d *deployment) grantPackaged(ctx context.Context, policy, furtherRules string) (string, error) {
	rules, err := os.ReadFile(filepath.Join("deploy/package/policies", policy+".hcl"))
	if err != nil {
		return "", err
	}
	return d.grant(ctx, string(rules)+furtherRules)
}

// grant returns a new token with these rules.
func (d *deployment) grant(ctx context.Context, rules string) (string, error) {
	policy, err := d.createPolicy(ctx, rules)
	if err != nil {
		return "", err
	}
	return d.createToken(ctx, policy)
}

func (d *deployment) createPolicy(ctx context.Context, rules string) (name string, err error) {
	name = rand.Text()
	return name, subprocess.Ask(ctx, "PUT", d.aclURL("policy"), fmt.Sprintf(`{"Name":%q,"Rules":%q}`, name, rules), nil)
}

func (d *deployment) createToken(ctx context.Context, policy string) (secret string, err error) {
	var token struct{ SecretID string }
	err = subprocess.Ask(ctx, "PUT", d.aclURL("token"), fmt.Sprintf(`{"Policies":[{"Name":%q}]}`, policy), &token)
	return token.SecretID, err
}

func (d *deployment) aclURL(resource string) string {
	return "http://" + d.consul.addr + "/v1/acl/" + resource + "?token=" + d.consul.token
}

// expectTokenNeeded fails unless a read without a token gets a 403. A trusted client would be measured without the cost
// of ACLs.
func expectTokenNeeded(ctx context.Context, addr string) error {
	err := subprocess.Ask(ctx, "GET", "http://"+addr+"/v1/kv/ready", "", nil)
	if err == nil {
		return fmt.Errorf("%s serves a read without a token, though it should enforce ACLs", addr)
	}
	if !strings.Contains(err.Error(), ": 403 Forbidden: ") {
		return fmt.Errorf("a read without a token should get a 403: %w", err)
	}
	return nil
}

var errDenied = errors.New("a request was denied with 403")

// abortKey is the context key of the function that ends the run of failOnDenial.
type abortKey struct{}

// failOnDenial calls run, and cancels it with an error as soon as one of its clients gets a 403. Other errors may be
// retried or counted, but a denial means that the tokens are wrong, or the server is.
func failOnDenial(ctx context.Context, run func(context.Context) error) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	err := run(context.WithValue(ctx, abortKey{}, abort))
	if cause := context.Cause(ctx); errors.Is(cause, errDenied) {
		return errors.Join(cause, err)
	}
	return err
}

// reportDenial ends the run of failOnDenial to which ctx belongs, if any.
func reportDenial(ctx context.Context, request string) {
	if abort, ok := ctx.Value(abortKey{}).(context.CancelCauseFunc); ok {
		abort(fmt.Errorf("%w: %s", errDenied, request))
	}
}
