package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file builds the error of an operation that has missed its quorum, and decides whether to blame overload or
// nodes that are down. A missing answer alone doesn't tell which: the node may be frozen, or its answer may lie
// unread in a saturated gateway. The deciding evidence is whether the node has recently sent anything at all.

// A cause is why a replica didn't count for a quorum.
type cause int

const (
	nodeUnable           cause = iota // the node is up and gave a reason, such as a full disk
	nodeDown                          // the node is dead, frozen or partitioned, or fails its health check
	nodeLate                          // the node didn't answer in time, and may or may not be down
	nodeBusy                          // the node is overloaded, or has rejected the request because of a newer write
	nodeOutOfConnections              // the node is up but accepts no more connections
)

type replicaError struct {
	node, message string
	why           cause
}

// replicaErrors has the last failure of each node in one operation.
type replicaErrors []replicaError

// add records why a node didn't count for a quorum, replacing the node's earlier entry. But a timeout (nodeLate)
// doesn't replace a nodeUnable entry: an operation's last try often just runs out of time, and the reason that
// the node gave earlier says more.
func (es *replicaErrors) add(why cause, node, message string) {
	if i := es.index(node); i < 0 {
		*es = append(*es, replicaError{node, message, why})
	} else if why != nodeLate || (*es)[i].why != nodeUnable {
		(*es)[i] = replicaError{node, message, why}
	}
}

// addReply records the cause of a reply that is a transport error or a refusal.
func (es *replicaErrors) addReply(r wire.Reply) {
	why, message := nodeUnable, r.Response.Detail
	switch status := r.Response.Status; {
	case errors.Is(r.Err, wire.ErrBacklog):
		why, message = nodeLate, r.Err.Error()
	case errors.Is(r.Err, wire.ErrNodeFull):
		why, message = nodeOutOfConnections, r.Err.Error()
	case r.Err != nil:
		why, message = nodeDown, describeTransportError(r.Err)
	case status == wire.Overloaded, status == wire.Rejected:
		why = nodeBusy
	}
	es.add(why, r.Node, cmp.Or(message, "answered "+r.Response.Status.String()))
}

// describeTransportError returns the words that follow a node's name in an error. A failed dial is reported without
// the errors that wrap it, which only repeat the name.
func describeTransportError(err error) string {
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "dial" {
		return "is unreachable (" + op.Error() + ")"
	}
	return err.Error()
}

// clear removes the failure of a node that has answered after all.
func (es *replicaErrors) clear(node string) {
	if i := es.index(node); i >= 0 {
		*es = slices.Delete(*es, i, i+1)
	}
}

func (es *replicaErrors) index(node string) int {
	return slices.IndexFunc(*es, func(e replicaError) bool { return e.node == node })
}

// isUnheard reports whether a node has owed an answer and sent nothing for at least a quarter of the operation's
// timeout.
func (o *call) isUnheard(node string) bool {
	return o.c.peers.Unheard(node) >= min(o.c.timing.timeout, o.deadline.Sub(o.began))/4
}

// hangs reports whether a node is silent, and not just slow under load.
func (o *call) hangs(node string) bool {
	return o.c.peers.Silent(node) && o.isUnheard(node)
}

// isAlive reports whether a node is known to pass its Consul health check and to answer other requests.
func (o *call) isAlive(node string, replicas []placement.Replica) bool {
	for _, replica := range replicas {
		if replica.ID == node && !replica.Passing {
			return false
		}
	}
	return !o.isUnheard(node)
}

// failure returns the error for a missed quorum. For example, failure(1, 2, "answered") gives "no quorum: 1 of 3
// replicas answered (2 needed)". The error also lists each replica's failure.
func (o *register) failure(got, need int, did string) *Error {
	return o.newError(fmt.Sprintf("no quorum: %d of %d replicas %s (%d needed)", got, len(o.replicas), did, need))
}

// newError returns the operation's error, with detail followed by each replica's failure. NoEffect is set unless
// the client's write may be stored.
func (o *register) newError(detail string) *Error {
	e := o.explainFailure(detail, o.replicas)
	e.NoEffect = !o.maybeStored
	return e
}

// newListError returns the error of a failed list. Choosing between ErrOverloaded and ErrQuorumUnavailable takes a
// replica set, and a list spans all slots, so the set of slot 0 serves as a sample.
func (o *call) newListError(detail string) *Error {
	return o.explainFailure(detail, o.c.view().Replicas(0))
}

// explainFailure returns an error with detail followed by each replica's failure. The error is ErrOverloaded if a node
// reported overload, or if there are signs of load or contention while enough nodes for a quorum are up. Otherwise it
// is ErrQuorumUnavailable, as it is if full disks have caused the load.
func (o *call) explainFailure(detail string, replicas []placement.Replica) *Error {
	var reasons, slow []string
	var count [nodeOutOfConnections + 1]int
	for _, e := range o.errs {
		if e.why == nodeLate && o.isAlive(e.node, replicas) {
			slow = append(slow, e.node+" is up but did not answer in time")
			continue
		}
		count[e.why]++
		reasons = append(reasons, e.node+" "+e.message)
	}
	reasons = append(reasons, slow...)
	if len(reasons) > 0 {
		detail += ": " + strings.Join(reasons, ", ")
	}
	// The cause of an overload goes first, since clients may show only the beginning of a long text.
	err, down := limits.ErrOverloaded, count[nodeDown]+count[nodeLate]
	switch explained := down+count[nodeUnable] > len(replicas)-o.c.quorum(len(replicas)); {
	case !explained && count[nodeOutOfConnections] > 0:
		detail = "nodes have no room for this gateway's connection: see ringkv status; " + detail
	case (o.overloaded || !explained) && o.c.fullDisks.holdUp(replicas, o.c.quorum(len(replicas)), o.began):
		err, detail = ErrQuorumUnavailable, "full disks hold up requests, so free some space, add a node, or delete "+
			"keys; "+detail
	case o.overloaded, !explained && (len(slow) > 0 || o.timedOut):
		detail = "the gateway or the nodes are overloaded, so send less at a time; " + detail
	case !explained && o.contended:
		detail = "too many clients write this key at once, so try again in a moment; " + detail
	case down > 0:
		err, detail = ErrQuorumUnavailable, detail+". Start the nodes that are down"
	default:
		err = ErrQuorumUnavailable
	}
	return &Error{Err: err, NoEffect: true, Detail: detail}
}
