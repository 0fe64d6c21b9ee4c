package consulproxy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
)

// This file binds a remote client's session to the client's own node. An agent fills in its own, so the session
// would end with the gateway's machine, and not with the client's.
//
//	PUT /v1/session/create from 10.0.0.7                   the gateway adds, and sends with the client's token
//	  one live agent has that address, and Consul agrees   {"Node":"a"}
//	  otherwise, with a TTL and no checks of its own       {"Node":"ringkv-sessions","NodeChecks":[]}: only the TTL ends it
//	    if Consul refuses that                             {"NodeChecks":[]}: it also ends if this machine's agent leaves
//	  otherwise, without a TTL                             {"TTL":"0h"}: see unboundTTL
//
// The client could have sent each body itself, so it gains no right.
//
// A session without a TTL keeps the check of the gateway's agent. Nothing else would end it, and its client may be a
// container that dies with this machine.

const (
	createPath = sessionPath + "create"
	serfHealth = "serfHealth"
	// unboundTTL marks a session that has no TTL, and isn't bound to its client's node. To Consul it means the same
	// as no TTL. The mark lasts as long as the session, and every gateway sees it.
	unboundTTL = "0h"

	// nodeMemory is how long the node of an address is remembered. Consul reads all nodes to find it.
	nodeMemory = 5 * time.Second
	// maxAddresses bounds the addresses that are remembered.
	maxAddresses = 4096
	// maxNodesAtAddress bounds the nodes of one address whose health is read.
	maxNodesAtAddress = 8
)

// OutlivesClient reports whether a gateway has created a session for a remote client, and nothing will end it
// when that client or its machine dies.
func OutlivesClient(s *consul.SessionEntry) bool {
	return s.TTL == unboundTTL && len(s.ServiceChecks) == 0 &&
		!slices.ContainsFunc(slices.Concat(s.Checks, s.NodeChecks), func(id string) bool { return id != serfHealth })
}

// createSession sends out, which is the request in of a remote client for a session.
func (p *Proxy) createSession(in, out *http.Request) (*http.Response, error) {
	body, session, ok := sessionWithoutNode(in)
	if !ok {
		return p.sendShort(out)
	}
	var refusal *http.Response
	if node := p.nodeOfClient(in); node != "" {
		resp, err := p.sendShort(withMember(out, body, "Node", node))
		if err != nil || resp.StatusCode == http.StatusOK {
			return resp, err
		}
		refusal = resp
		defer func() {
			if refusal != nil {
				discard(refusal)
			}
		}()
	}
	switch ttl, err := time.ParseDuration(cmp.Or(session.TTL, "0")); {
	case err != nil: // Consul refuses the request
	case ttl == 0:
		out = withMember(out, body, "TTL", unboundTTL)
	case !session.namesChecks():
		if resp, err := p.createOnSessionNode(out, body); resp != nil || err != nil {
			return resp, err
		}
		out = withMember(out, body, "NodeChecks", []string{})
	}
	resp, err := p.sendShort(out)
	// Of two refusals, that about the client's own node is the one that its agent would give. But a 403 has the
	// node's name, which this token may not be meant to know.
	if err == nil && resp.StatusCode != http.StatusOK && refusal != nil && refusal.StatusCode != http.StatusForbidden {
		resp, refusal = refusal, resp
	}
	return resp, err
}

// createOnSessionNode sends out with the members, for a session without checks on sessionNode. It returns neither a
// response nor an error if Consul refuses.
func (p *Proxy) createOnSessionNode(out *http.Request, members map[string]json.RawMessage) (*http.Response, error) {
	if !p.sessionNode.ensure(out.Context(), p.own) {
		return nil, nil
	}
	unchecked := setMember(members, "NodeChecks", []string{})
	resp, err := p.sendShort(withMember(out, unchecked, "Node", sessionNode))
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	discard(resp)
	return nil, nil
}

// A sessionRequest has the members of a request for a session that decide what ends it. As in Consul, the case of their
// names doesn't matter.
type sessionRequest struct {
	Node                              *string
	TTL                               string
	Checks, NodeChecks, ServiceChecks []json.RawMessage
}

func (s sessionRequest) namesChecks() bool {
	return len(s.Checks)+len(s.NodeChecks)+len(s.ServiceChecks) > 0
}

// sessionWithoutNode returns the members of a request for a session, as Consul reads them. ok is false if the
// request names a node, or if Consul will refuse it.
func sessionWithoutNode(r *http.Request) (members map[string]json.RawMessage, session sessionRequest, ok bool) {
	if r.ContentLength <= 0 { // Consul ignores a body of unknown length
		return nil, session, true
	}
	if r = rewound(r); r == nil {
		return nil, session, false
	}
	var first json.RawMessage
	ok = json.NewDecoder(r.Body).Decode(&first) == nil && json.Unmarshal(first, &members) == nil &&
		json.Unmarshal(first, &session) == nil && session.Node == nil
	return members, session, ok
}

// setMember returns a copy of members, with name set to value.
func setMember[V string | []string](members map[string]json.RawMessage, name string, value V) map[string]json.RawMessage {
	all := map[string]json.RawMessage{}
	maps.Copy(all, members)
	maps.DeleteFunc(all, func(other string, _ json.RawMessage) bool { return strings.EqualFold(other, name) })
	all[name], _ = json.Marshal(value) // never fails for strings
	return all
}

// withMember returns a copy of r whose body has the members, with name set to value.
func withMember[V string | []string](r *http.Request, members map[string]json.RawMessage, name string, value V) *http.Request {
	body, _ := json.Marshal(setMember(members, name, value)) // never fails for members that were parsed
	r = r.Clone(r.Context())
	r.ContentLength, r.TransferEncoding = int64(len(body)), nil
	setBody(r, body)
	return r
}

// nodeOfClient returns the name of the node that has sent r, empty if that isn't known.
func (p *Proxy) nodeOfClient(r *http.Request) string {
	from, direct := httpapi.DirectSender(r)
	if !direct || from.IsLoopback() || p.own == nil {
		return ""
	}
	node, query := p.nodes.at(r.Context(), p.own, from), r.URL.Query()
	if node == nil || cmp.Or(query.Get("dc"), query.Get("datacenter"), node.Datacenter) != node.Datacenter {
		return ""
	}
	return node.Node
}

// nodesByAddress remembers Consul's nodes for a moment. Its zero value is empty.
type nodesByAddress struct {
	mu    sync.Mutex // guards the rest
	known map[netip.Addr]*consul.Node
	since time.Time // when known was last emptied
}

// at returns the node at an address, or nil if it isn't known.
func (n *nodesByAddress) at(ctx context.Context, own *consul.Client, addr netip.Addr) *consul.Node {
	n.mu.Lock()
	if time.Since(n.since) >= nodeMemory || len(n.known) >= maxAddresses {
		n.known, n.since = map[netip.Addr]*consul.Node{}, time.Now()
	}
	node, found := n.known[addr]
	n.mu.Unlock()
	if found {
		return node
	}
	node, err := findNode(ctx, own, addr)
	if err != nil { // the session is created all the same, and the status names its locks
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.known[addr] = node
	return node
}

// findNode returns the only node at an address whose agent is alive, or nil. Nodes without an agent stand for
// external services, and a dead agent's address may be another machine's by now.
func findNode(ctx context.Context, own *consul.Client, addr netip.Addr) (found *consul.Node, err error) {
	ctx, cancel := context.WithTimeout(ctx, stallTime)
	defer cancel()
	stale := (&consul.QueryOptions{AllowStale: true}).WithContext(ctx)
	filtered := *stale
	// The addresses for the WAN are left out: they may be those of a NAT.
	filtered.Filter = fmt.Sprintf("Address == %[1]q or TaggedAddresses.lan_ipv4 == %[1]q or "+
		"TaggedAddresses.lan_ipv6 == %[1]q", addr.WithZone(""))
	nodes, _, err := own.Catalog().Nodes(&filtered)
	if err != nil || len(nodes) > maxNodesAtAddress {
		return nil, err
	}
	isAlive := func(c *consul.HealthCheck) bool { return c.CheckID == serfHealth && c.Status == consul.HealthPassing }
	for _, node := range nodes {
		checks, _, err := own.Health().Node(node.Node, stale)
		switch {
		case err != nil:
			return nil, err
		case !slices.ContainsFunc(checks, isAlive):
		case found != nil:
			return nil, nil
		default:
			found = node
		}
	}
	return found, nil
}
