package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file makes the error of an operation that has missed its quorum, and decides whether load is to blame
// or nodes that are down. A missing answer alone doesn't tell: the node may be frozen, or the answer may lie
// unread in a saturated gateway. Whether the node has been heard at all does.

// A cause is why a replica didn't count for a quorum.
type cause int

const (
	nodeUnable cause = iota // it is up and gave a reason, such as a full disk
	nodeDown                // it is dead, frozen, partitioned, or fails its check
	nodeLate                // its answer timed out; it may or may not be down
	nodeBusy                // it is overloaded with other requests
	nodeFull                // it is up but accepts no more connections
)

type replicaError struct {
	node, what string
	why        cause
}

// replicaErrors has the last failure of each node in one operation.
type replicaErrors []replicaError

// add records why a node is of no help. The last try of an operation often runs out of time, and a reason
// that the node has given before says more.
func (es *replicaErrors) add(why cause, node, what string) {
	if i := es.index(node); i < 0 {
		*es = append(*es, replicaError{node, what, why})
	} else if why != nodeLate || (*es)[i].why != nodeUnable {
		(*es)[i] = replicaError{node, what, why}
	}
}

// addReply is add for a reply that is an error or a refusal.
func (es *replicaErrors) addReply(r wire.Reply) {
	why, what := nodeUnable, r.Response.Detail
	switch status := r.Response.Status; {
	case errors.Is(r.Err, wire.ErrBacklog):
		why, what = nodeLate, r.Err.Error()
	case errors.Is(r.Err, wire.ErrNodeFull):
		why, what = nodeFull, r.Err.Error()
	case r.Err != nil:
		why, what = nodeDown, r.Err.Error()
	case status == wire.Overloaded, status == wire.Rejected:
		why = nodeBusy
	}
	es.add(why, r.Node, cmp.Or(what, "answered "+r.Response.Status.String()))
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

// A Hearer is a Peers that knows whether nodes are alive. *wire.Pool is one, and has the comment.
// With other Peers, each node that doesn't answer in time counts as down.
type Hearer interface {
	Unheard(node string) time.Duration
}

// isUnheard reports whether a node is known to have sent nothing for much of the operation's time.
func (o *call) isUnheard(node string) bool {
	hearer, ok := o.c.peers.(Hearer)
	return ok && hearer.Unheard(node) >= min(o.c.timing.timeout, o.deadline.Sub(o.began))/4
}

// hangs reports whether a node is silent, and not just slow under load.
func (o *call) hangs(node string) bool {
	_, known := o.c.peers.(Hearer)
	return o.c.peers.Silent(node) && (!known || o.isUnheard(node))
}

// isAlive reports whether a node is known to pass its check and to answer other requests.
func (o *call) isAlive(node string, replicas []placement.Replica) bool {
	for _, replica := range replicas {
		if replica.ID == node && !replica.Passing {
			return false
		}
	}
	_, known := o.c.peers.(Hearer)
	return known && !o.isUnheard(node)
}

// failure says which quorum was missed, and what each replica had to say.
func (o *register) failure(got, need int, did string) *Error {
	return o.failed(fmt.Sprintf("%d of %d needed replicas %s", got, need, did))
}

func (o *register) failed(detail string) *Error {
	e := o.explain(detail, o.replicas)
	e.NoEffect = !o.maybeStored
	return e
}

// listFailed takes one slot's replicas for those of all.
func (o *call) listFailed(detail string) *Error { return o.explain(detail, o.c.view().Replicas(0)) }

// explain says what went wrong, and what each replica had to say. It is ErrOverloaded if the nodes
// that are down or unable don't explain the failure, and load does.
func (o *call) explain(detail string, replicas []placement.Replica) *Error {
	var told, slow []string
	var count [nodeFull + 1]int
	for _, e := range o.errs {
		if e.why == nodeLate && o.isAlive(e.node, replicas) {
			slow = append(slow, e.node+" is up but did not answer in time")
			continue
		}
		count[e.why]++
		told = append(told, e.node+" "+e.what)
	}
	if told = append(told, slow...); len(told) > 0 {
		detail += ": " + strings.Join(told, ", ")
	}
	// The cause of an overload comes first, since clients see the beginning of a long text only.
	err, down := ErrOverloaded, count[nodeDown]+count[nodeLate]
	switch explained := down+count[nodeUnable] > len(replicas)-o.c.quorum(len(replicas)); {
	case !explained && count[nodeFull] > 0:
		detail = "nodes have no room for this gateway's connection: see ringkv status; " + detail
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
