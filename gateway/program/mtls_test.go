package program

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/mtls"
	"ringkv/gateway/auth/peerauth"
	"ringkv/gateway/monitor/exposure"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/registry"
)

// Only nodes that Consul has named are asked, with the key that it named last. So whoever has the
// address of a node that is gone doesn't get its requests.
func TestOnlyRegisteredNodesAreAsked(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	p := &Program{Identity: new(mtls.Identity),
		Source: &membership.Source{Members: new(poll.Latest[placement.Snapshot])}}
	addr := listener.Addr().String()
	named := false
	for _, snapshot := range []*placement.Snapshot{nil, {}, {Members: []placement.Member{{Addr: addr}}}, {}} {
		p.Source.Members.Publish(snapshot)
		conn, err := p.Dial(t.Context(), addr)
		if named = named || (snapshot != nil && len(snapshot.Members) > 0); (err == nil) != named {
			t.Errorf("with %+v: %v, want a connection: %v", snapshot, err, named)
		}
		if conn != nil {
			_ = conn.Close()
		}
	}
}

// For a minute, a node that was replaced is known beside the new one at its address.
func TestTheKeyOfANodeThatReplacesAnother(t *testing.T) {
	var keys []*mtls.Identity
	for range 2 {
		key, err := mtls.New()
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, key)
	}
	own, node := keys[0], keys[1]
	listener, err := tls.Listen("tcp", "127.0.0.1:0", mtls.Server(node, nil))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() { // ends with the listener
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.(*tls.Conn).Handshake() // the other end has the error, too
			_ = conn.Close()
		}
	}()
	p := &Program{Identity: own, Callers: peerauth.New(peerauth.Options{Own: own.Hash,
		Memory: knows{own.Hash}, Log: slog.New(slog.DiscardHandler)}),
		Source: &membership.Source{Members: new(poll.Latest[placement.Snapshot])}}
	addr := listener.Addr().String()
	members := []placement.Member{
		{ID: "old", Addr: addr, Key: own.Hash, Failing: true, Silent: true},
		{ID: "new", Addr: addr, Key: node.Hash},
	}
	for range members {
		slices.Reverse(members)
		p.Source.Members.Publish(&placement.Snapshot{Members: slices.Clone(members)})
		conn, err := p.Dial(t.Context(), addr)
		if err != nil {
			t.Errorf("with %s listed first: %v", members[0].ID, err)
			continue
		}
		_ = conn.Close()
	}
}

// knows is a peerauth.Memory of one key.
type knows struct{ key string }

func (k knows) Load() ([]byte, error) { return []byte(`{"nodes":["` + k.key + `"]}`), nil }
func (k knows) Save([]byte) error     { return nil }

// Nodes look for the key of a new node at once, since Consul may be gone when that calls. If gateways
// did so, too, each change would cost Consul the list of all gateways for every one of them.
func TestWhoAsksConsulWhenANodeChanges(t *testing.T) {
	own, err := mtls.New()
	if err != nil {
		t.Fatal(err)
	}
	for name, memory := range map[string]peerauth.Memory{"a gateway": nil, "a node": knows{own.Hash}} {
		synctest.Test(t, func(t *testing.T) {
			agent := &agent{key: own.Hash}
			client, err := api.NewClient(&api.Config{HttpClient: &http.Client{Transport: agent}})
			if err != nil {
				t.Fatal(err)
			}
			p := &Program{Log: slog.New(slog.DiscardHandler), Consul: &settings.Consul{Client: client},
				Source: &membership.Source{Members: new(poll.Latest[placement.Snapshot])}}
			p.failed, p.fail = context.WithCancelCause(t.Context())
			if err := errors.Join(p.Trust.Set("none"), p.Identify(own, memory)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			before := agent.asked.Load()
			p.Source.Members.Publish(new(placement.Snapshot))
			time.Sleep(time.Second)
			if asks := agent.asked.Load() > before; asks != (memory != nil) {
				t.Errorf("%s asks Consul when a node changes: %v", name, asks)
			}
			if p.End(&err); err != nil {
				t.Error(err)
			}
		})
	}
}

// An agent lists one program.
type agent struct {
	key   string
	asked atomic.Int32
}

func (a *agent) RoundTrip(*http.Request) (*http.Response, error) {
	a.asked.Add(1)
	list := `[{"Service": {"Meta": {"key": "` + a.key + `"}}, ` +
		`"ServiceMeta": {"key": "` + a.key + `"}}]`
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{},
		Body: io.NopCloser(strings.NewReader(list))}, nil
}

// A program tells how wide its -trust is in its registration. Only without Consul does it use /status, which is public.
func TestWhereAProgramTellsOfItsTrust(t *testing.T) {
	p := &Program{Log: slog.New(slog.DiscardHandler), advertised: "127.0.0.1:8001"}
	if err := p.Trust.Set("auto,0.0.0.0/0"); err != nil {
		t.Fatal(err)
	}
	if shown, err := json.Marshal(p.ShowAccess()); !strings.Contains(string(shown), `"trusts_all":true`) {
		t.Errorf("without Consul, /status has %s: %v", shown, err)
	}
	client, err := api.NewClient(&api.Config{Address: "127.0.0.1:1"}) // it is never called
	if err != nil {
		t.Fatal(err)
	}
	p.Consul = &settings.Consul{Client: client}
	if shown, err := json.Marshal(p.ShowAccess()); err != nil || strings.Contains(string(shown), "trusts_all") {
		t.Errorf("with Consul, /status has %s: %v", shown, err)
	}
	self := &registry.Desired{Service: "ringkv-gateway", ID: "g1"}
	if err := p.Register(self, nil); err != nil || self.Meta[exposure.MetaKey] != "all,auto" {
		t.Errorf("the registration has %v: %v", self.Meta, err)
	}
}
