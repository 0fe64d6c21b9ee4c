package server

import (
	"context"
	"net"
	"slices"
	"time"

	"ringkv/hashring/placement"
)

// This file stops a rolling restart at the first node whose -trust locks out running peers that have no key for mutual
// TLS. Those are all peers of a cluster with -nodes, and programs that were started before this node's upgrade. Such a
// node catches up, since it reaches the others, but stopping the next one would cost them the quorum.
//
// A rejection alone holds up nothing, since any host can cause one. There must also be a peer that seems to be missing.

// redialTime is the time in which a peer that wants a connection asks for it again, with a margin for a busy machine.
const redialTime = 5 * time.Second

// keylessProblem says that this node rejects peers which seem to be missing, and how to admit them. It is empty if it has
// rejected none lately.
func (n *node) keylessProblem() string {
	last := n.LastRejection()
	if last == nil || time.Since(last.At) >= redialTime {
		return ""
	}
	return "it rejects running nodes or gateways that have no key for mutual TLS: " + last.Advice
}

// mayRejectNode reports whether another running node has no key, and this one may not admit it. Only an attempt to
// connect can tell, since a node may dial from another address than it listens on.
func (n *node) mayRejectNode(ctx context.Context, view *placement.View) bool {
	return n.Trust.On() && slices.ContainsFunc(answeringNodes(view), func(m placement.Member) bool {
		if m.ID == n.storage.id || m.Key != "" {
			return false
		}
		withoutACLs, err := n.Access.WithoutACLs(ctx)
		host, _, _ := net.SplitHostPort(m.Addr)
		if host == "localhost" {
			host = "127.0.0.1"
		}
		return err != nil || withoutACLs.Err() != nil || !n.Trust.Has(host)
	})
}
