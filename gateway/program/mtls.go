package program

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"ringkv/gateway/access"
	"ringkv/gateway/callers"
	"ringkv/gateway/identity"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file is how programs know each other: by keys, if Consul can name them.

// Identify gives the program its key. It has none with -trust any, nor with a fixed list of nodes. If
// own is nil, the key is a new one. For memory, see callers.Options.
func (p *Program) Identify(own *identity.Identity, memory callers.Memory) (err error) {
	if !p.Trust.On() || p.Consul == nil {
		return nil
	}
	if own == nil {
		if own, err = identity.New(); err != nil {
			return fmt.Errorf("make a key for TLS: %w", err)
		}
	}
	p.Identity = own
	opt := callers.Options{Own: own.Hash, Memory: memory, Log: p.Log,
		List: callers.FromConsul(p.Consul.Client, GatewayService(p.Service), p.Service)}
	isGateway := !p.isNode && memory == nil
	if isGateway {
		opt.Find = callers.FindInConsul(p.Consul.Client, GatewayService(p.Service))
	}
	p.Callers = callers.New(opt)
	p.Go(p.Callers.Run)
	if isGateway { // no node calls it
		return nil
	}
	p.Go(func(ctx context.Context) error { // a new node may call soon, and Consul may be gone by then
		for changed := p.Source.Members.Subscribe(); ; p.Callers.Look() {
			select {
			case <-changed:
			case <-ctx.Done():
				return nil
			}
		}
	})
	return nil
}

// GatewayService names the gateways' service after the nodes': ringkv-node has ringkv-gateway.
func GatewayService(nodes string) string {
	return strings.TrimSuffix(nodes, "-node") + "-gateway"
}

// Dial connects to the node that listens at addr, by TLS if both programs have a key.
func (p *Program) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if p.Identity == nil {
		return wire.Dial(ctx, addr)
	}
	members := p.Source.Members.Snapshot()
	if members == nil {
		return nil, errors.New("no node is known yet")
	}
	at := -1
	for i, m := range members.Members {
		if m.Addr == addr && (at < 0 || !m.Silent) { // a node that was replaced here is silent
			at = i
		}
	}
	if at >= 0 {
		p.keys.Store(addr, members.Members[at].Key)
	}
	key, known := p.keys.Load(addr) // Consul may have lost a node that still serves
	if !known {
		return nil, fmt.Errorf("no node is registered at %s", addr)
	}
	return p.DialKey(ctx, addr, key.(string))
}

// DialKey connects to a program that has registered a key, or none.
func (p *Program) DialKey(ctx context.Context, addr, key string) (net.Conn, error) {
	if key == "" || p.Identity == nil {
		return wire.Dial(ctx, addr)
	}
	if err := p.Callers.AwaitOwn(ctx); err != nil {
		return nil, err
	}
	conn, err := wire.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return p.Identity.Secure(ctx, conn, addr, key)
}

// IsUnknown reports whether all nodes refuse this program, since Consul doesn't list its key yet.
func (p *Program) IsUnknown() bool {
	if p.Callers == nil || p.Callers.IsListed() {
		return false
	}
	members := p.Source.Members.Snapshot()
	return members != nil && !slices.ContainsFunc(members.Members,
		func(m placement.Member) bool { return m.Key == "" })
}

// Admit judges who may connect to a node: see wire.ServerOptions.
func (p *Program) Admit(r *http.Request) (wire.Caller, error) {
	switch {
	case p.Callers != nil:
		return p.Callers.Admit(r)
	case p.Trust.Has(r.RemoteAddr):
		return wire.Caller{}, nil
	}
	return wire.Caller{}, fmt.Errorf("with -nodes, only callers from -trust may ask this node, now %s: "+
		"add the asker's network", &p.Trust)
}

// ShowAccess returns what /status shows of who may do what.
func (p *Program) ShowAccess() any {
	programs := callers.Report{WithoutKey: []string{}, Everybody: !p.Trust.On()}
	if p.Callers != nil {
		programs = p.Callers.Report()
	}
	return struct {
		access.Status
		callers.Report
	}{p.Access.Status(), programs}
}
