// Package consultest runs a real Consul for a test: one server on the loopback interface.
package consultest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/tier"
)

// An Agent is a Consul server that ends with its test. It is for one goroutine.
type Agent struct {
	Client *api.Client
	Addr   string // host:port of its HTTP API

	t       testing.TB
	server  subprocess.Consul
	running *subprocess.Process
	granted atomic.Int64 // number of tokens
}

// Start runs a Consul that keeps its state in memory, and waits until it has a leader.
// It needs a consul on PATH or in bin/: see tier.Need.
func Start(t testing.TB) *Agent {
	t.Helper()
	return start(t, "", subprocess.Consul{Memory: true})
}

// Root is a token that may do everything, in a Consul of StartACL.
const Root = "c7c2f2a4-5d0e-4a53-9a86-0f6a3a3f9d11"

// StartACL is StartDurable with ACLs that deny whatever isn't allowed. Client may do everything.
func StartACL(t testing.TB) *Agent {
	t.Helper()
	return StartACLWith(t, "")
}

// StartACLWith is StartACL with more settings, in HCL.
func StartACLWith(t testing.TB, hcl string) *Agent {
	t.Helper()
	acl := `-hcl=acl { enabled = true, default_policy = "deny", tokens { initial_management = "` +
		Root + `" } } ui_config { enabled = true }`
	args := []string{acl}
	if hcl != "" {
		args = append(args, "-hcl="+hcl)
	}
	return start(t, Root, subprocess.Consul{Args: args})
}

// StartDurable is Start with a data directory: what is registered survives Kill and Restart.
func StartDurable(t testing.TB) *Agent {
	t.Helper()
	return start(t, "", subprocess.Consul{})
}

// StartWith is StartDurable with more settings, in HCL.
func StartWith(t testing.TB, hcl string) *Agent {
	t.Helper()
	return start(t, "", subprocess.Consul{Args: []string{"-hcl=" + hcl}})
}

func start(t testing.TB, token string, server subprocess.Consul) *Agent {
	t.Helper()
	_, missing := subprocess.FindConsul()
	tier.Need(t, missing)
	ports, err := subprocess.FreePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	server.Name, server.Dir, server.Ports = "consul", t.TempDir(), [3]int(ports)
	a := &Agent{t: t, Addr: server.Addr(), server: server}
	a.Client = a.NewClient(token)
	t.Cleanup(a.Kill)
	a.Restart()
	return a
}

// NewClient returns a client with a token of its own, which may be empty.
func (a *Agent) NewClient(token string) *api.Client {
	a.t.Helper()
	config := api.DefaultConfig()
	config.Address, config.Token = a.Addr, token
	client, err := api.NewClient(config)
	if err != nil {
		a.t.Fatalf("make a Consul client: %v", err)
	}
	a.t.Cleanup(config.Transport.CloseIdleConnections)
	return client
}

// Grant makes a token with the rights that these rules name. Consul has ACLs. Several goroutines may
// call it at once.
func (a *Agent) Grant(rules string) *api.ACLToken {
	a.t.Helper()
	acl := a.Client.ACL()
	policy, _, err := acl.PolicyCreate(
		&api.ACLPolicy{Name: fmt.Sprint("policy-", a.granted.Add(1)), Rules: rules}, nil)
	if err != nil {
		a.t.Fatal(err)
	}
	token, _, err := acl.TokenCreate(
		&api.ACLToken{Policies: []*api.ACLTokenPolicyLink{{ID: policy.ID}}}, nil)
	if err != nil {
		a.t.Fatal(err)
	}
	return token
}

// Await polls until ok. It fails the test after two minutes, which is long enough on any machine.
func Await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			t.Fatalf("not within two minutes: %s", what)
		}
	}
}

// Kill ends Consul at once, without a chance to say goodbye. To kill a dead one is no error.
func (a *Agent) Kill() {
	a.t.Helper()
	if a.running == nil {
		return
	}
	if err := a.running.Kill(); err != nil {
		a.t.Error(err)
	}
}

// Pause freezes Consul: its connections stay open, and nothing answers.
func (a *Agent) Pause() {
	a.t.Helper()
	if err := a.running.Freeze(a.t.Context()); err != nil {
		a.t.Error(err)
	}
}

// Resume ends Pause.
func (a *Agent) Resume() {
	a.t.Helper()
	if err := a.running.Signal(syscall.SIGCONT); err != nil {
		a.t.Error(err)
	}
}

// Empty kills Consul, and starts one that knows nothing in its place.
func (a *Agent) Empty() {
	a.t.Helper()
	a.Kill()
	if err := os.RemoveAll(filepath.Join(a.server.Dir, a.server.Name)); err != nil {
		a.t.Fatalf("throw away what Consul knew: %v", err)
	}
	a.Restart()
}

// Restart starts a dead Consul on the same ports, and waits until it has a leader.
func (a *Agent) Restart() {
	a.t.Helper()
	command, err := a.server.Command()
	if err == nil {
		a.running, err = subprocess.Start(command)
	}
	if err != nil {
		a.t.Fatal(err)
	}
	// The server leads and knows its own node: without that, nothing can be registered.
	knowsItself := func(ctx context.Context) error {
		options := (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx)
		nodes, _, err := a.Client.Catalog().Nodes(options)
		if err == nil && len(nodes) == 0 {
			err = errors.New("it knows no node")
		}
		return err
	}
	err = subprocess.Await(context.Background(), "Consul knows itself", knowsItself, a.running)
	if err != nil {
		a.t.Fatal(err)
	}
}
