package program

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/peerauth"
)

// An aclSwitch is an consulacl.Consul that denies everything while it has ACLs.
type aclSwitch struct {
	consulacl.Consul // nil, for the methods that no probe calls

	hasACLs, isDown atomic.Bool
}

func (*aclSwitch) ReadSettings(context.Context) (consulacl.AgentSettings, error) {
	return consulacl.AgentSettings{}, nil
}

func (s *aclSwitch) Ask(_ context.Context, _ string, questions []consulacl.Question) (consulacl.Answer, error) {
	if s.isDown.Load() {
		return consulacl.Answer{}, errors.New("connection refused")
	}
	allowed := make([]bool, len(questions))
	for i := range allowed {
		allowed[i] = !s.hasACLs.Load()
	}
	return consulacl.Answer{Allowed: allowed}, nil
}

func (*aclSwitch) DeniesList(context.Context, string, string) (bool, error) { return false, nil }

// startAdmitting returns a node with this -trust, whose Consul lists no key. consul is nil for -nodes.
func startAdmitting(t *testing.T, trust string, consul *aclSwitch) *Program {
	t.Helper()
	p := &Program{Log: slog.New(slog.DiscardHandler)}
	if err := p.Trust.Set(trust); err != nil {
		t.Fatal(err)
	}
	o := consulacl.Options{Trust: p.Trust, Log: p.Log, Metrics: prometheus.NewRegistry()}
	if consul != nil {
		o.Consul, p.Callers = consul, peerauth.New(peerauth.Options{Log: p.Log})
	}
	p.Access = consulacl.New(o)
	go func() { _ = p.Access.Run(t.Context()) }() // it never fails
	return p
}

func handshakeFrom(addr string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "/wire", nil)
	r.RemoteAddr = addr + ":1"
	return r
}

func TestWhichPeersWithoutAKeyAreAdmitted(t *testing.T) {
	const admitted, local, remote = "", "127.0.0.1", "10.0.0.7"
	for _, tt := range []struct{ consul, trust, from, advice string }{
		{"none", "any", remote, admitted},
		{"none", "auto", local, admitted},
		{"none", "auto", remote, "-trust auto,NETWORK"},
		{"none", "loopback,10.0.0.0/8", remote, admitted},
		{"none", "auto", "proxy or " + local, "-trust any"},
		{"without ACLs", "any", remote, admitted},
		{"without ACLs", "auto", local, admitted},
		{"without ACLs", "none", local, "-trust auto,NETWORK"},
		{"without ACLs", "auto", remote, "-trust auto,NETWORK"},
		{"without ACLs", "auto,10.0.0.0/8", remote, admitted},
		{"with ACLs", "any", remote, admitted},
		{"with ACLs", "auto", local, "in place of -nodes"},
		{"with ACLs", "auto,10.0.0.0/8", remote, "in place of -nodes"},
		{"with ACLs", "loopback", local, "in place of -nodes"},
		{"down", "any", remote, admitted},
		{"down", "auto", local, "Consul hasn't answered"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var consul *aclSwitch
			if tt.consul != "none" {
				consul = new(aclSwitch)
				consul.hasACLs.Store(tt.consul == "with ACLs")
				consul.isDown.Store(tt.consul == "down")
			}
			_, err := startAdmitting(t, tt.trust, consul).Admit(handshakeFrom(tt.from))
			if (err == nil) != (tt.advice == admitted) || (err != nil && !strings.Contains(err.Error(), tt.advice)) {
				t.Errorf("%+v: Admit = %v", tt, err)
			}
		})
	}
}

func TestALocalProxyLendsItsAddressToNoPeer(t *testing.T) {
	r := handshakeFrom("127.0.0.1")
	r.Header.Set("X-Forwarded-For", "10.0.0.7")
	if _, err := startAdmitting(t, "auto", nil).Admit(r); err == nil {
		t.Error("a proxy's client is admitted as a peer")
	}
}

func TestOnlyTrustAnyAdmitsAnUnlistedKey(t *testing.T) {
	for trust, want := range map[string]bool{"any": true, "auto": false} {
		synctest.Test(t, func(t *testing.T) {
			r := handshakeFrom("10.0.0.7")
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}
			if _, err := startAdmitting(t, trust, new(aclSwitch)).Admit(r); (err == nil) != want {
				t.Errorf("with -trust %s, Admit = %v", trust, err)
			}
		})
	}
}

func TestEnablingACLsEndsTheConnectionsOfPeersWithoutAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := new(aclSwitch)
		p := startAdmitting(t, "auto", consul)
		for range 2 {
			caller, err := p.Admit(handshakeFrom("127.0.0.1"))
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour)
			if caller.Gone.Err() != nil {
				t.Error("the connection ends without ACLs")
			}
			consul.hasACLs.Store(true)
			time.Sleep(2 * time.Minute)
			if caller.Gone.Err() == nil {
				t.Error("the connection outlasts the time without ACLs")
			}
			consul.hasACLs.Store(false)
			time.Sleep(2 * time.Minute)
		}
	})
}
