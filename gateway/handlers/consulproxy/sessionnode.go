package consulproxy

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	consul "github.com/hashicorp/consul/api"
)

// This file keeps a node without an agent in Consul's catalog. Consul ends all sessions of a node that leaves or is reaped,
// whatever their checks, and neither happens to such a node.

const (
	// sessionNode has the sessions that only their TTL should end. The gateway's token needs node:write on it.
	sessionNode = "ringkv-sessions"
	// registerInterval spaces out its registrations. They are repeated, since a restore of Consul may lose the node.
	registerInterval = time.Minute
)

// A nodeRegistration registers sessionNode when it is needed. Its zero value is ready for use.
type nodeRegistration struct {
	mu           sync.Mutex // guards the rest
	answered     time.Time  // when Consul last accepted or denied the registration
	isRegistered bool
}

// ensure reports whether sessionNode has been registered. own may be nil.
func (n *nodeRegistration) ensure(ctx context.Context, own *consul.Client) bool {
	n.mu.Lock()
	isRegistered, isDue := n.isRegistered, time.Since(n.answered) >= registerInterval
	n.mu.Unlock()
	if own == nil || !isDue {
		return isRegistered
	}
	ctx, cancel := context.WithTimeout(ctx, stallTime)
	defer cancel()
	node := &consul.CatalogRegistration{Node: sessionNode, Address: "127.0.0.1", SkipNodeUpdate: true}
	_, err := own.Catalog().Register(node, new(consul.WriteOptions).WithContext(ctx))
	refusal, _ := errors.AsType[consul.StatusError](err)
	if err != nil && refusal.Code != http.StatusForbidden {
		return isRegistered
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.answered = time.Now()
	n.isRegistered = err == nil
	return n.isRegistered
}
