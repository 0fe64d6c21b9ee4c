package coordinator

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/wire"
)

// This file makes the error of an operation that has failed, and decides whose fault that is. A
// missing answer alone doesn't tell: the node may be frozen, or the answer may lie unread in a
// saturated gateway. Whether the node has been heard at all does.

// A Hearer is a Peers that knows whether nodes are alive. *wire.Pool is one, and has the comment.
// With other Peers, each node that doesn't answer in time counts as down.
type Hearer interface {
	Unheard(node string) time.Duration
}

// A cause is why a replica didn't count for a quorum.
type cause int

const (
	unable cause = iota // the node is up and gave a reason, such as a full disk
	down                // the node is dead, frozen, partitioned, or fails its check
	late                // the node's answer timed out; it may or may not be down
	busy                // the node is overloaded with other requests
	full                // the node is up but accepts no more connections
)

// A note is what went wrong last with one replica.
type note struct {
	node, what string
	cause      cause
}

// note remembers why a node is of no help, for the error that the operation may end with.
func (o *operation) note(node, what string) { o.noteAs(unable, node, what) }

func (o *operation) noteAs(why cause, node, what string) {
	for i := range o.notes {
		if o.notes[i].node != node {
			continue
		}
		// The last try of an operation often runs out of time. A reason that the node has given
		// before, such as earlier replicas that are down, says more.
		if why != late || o.notes[i].cause != unable {
			o.notes[i] = note{node, what, why}
		}
		return
	}
	o.notes = append(o.notes, note{node, what, why})
}

func (o *operation) noteReply(r wire.Reply) {
	why, what := unable, r.Response.Detail
	switch status := r.Response.Status; {
	case errors.Is(r.Err, wire.ErrBacklog):
		why, what = late, r.Err.Error()
	case errors.Is(r.Err, wire.ErrNodeFull):
		why, what = full, r.Err.Error()
	case r.Err != nil:
		why, what = down, r.Err.Error()
	case status == wire.Overloaded, status == wire.Rejected:
		why = busy
	}
	if what == "" {
		what = "answered " + r.Response.Status.String()
	}
	o.noteAs(why, r.Node, what)
}

// excuse takes back the blame from a node that has answered after all.
func (o *operation) excuse(node string) {
	for i := range o.notes {
		if o.notes[i].node == node {
			o.notes = slices.Delete(o.notes, i, i+1)
			return
		}
	}
}

// isUnheard reports whether a node is known to have sent nothing for much of the operation's time.
func (o *operation) isUnheard(node string) bool {
	hearer, ok := o.c.peers.(Hearer)
	return ok && hearer.Unheard(node) >= min(o.c.opt.Timeout, o.deadline.Sub(o.began))/4
}

// isAlive reports whether a node is known to pass its check and to answer other requests.
func (o *operation) isAlive(node string) bool {
	for _, replica := range o.replicas {
		if replica.ID == node && !replica.Passing {
			return false
		}
	}
	_, known := o.c.peers.(Hearer)
	return known && !o.isUnheard(node)
}

// failure says which quorum was missed, and what each replica had to say.
func (o *operation) failure(got, need int, did string) *Error {
	return o.failed(fmt.Sprintf("%d of %d needed replicas %s", got, need, did))
}

// failed says what went wrong, and what each replica had to say. It is ErrOverloaded if the nodes
// that are down or unable don't explain the failure, and load does.
func (o *operation) failed(detail string) *Error {
	var told, slow []string
	var count [full + 1]int
	for _, n := range o.notes {
		if n.cause == late && o.isAlive(n.node) {
			slow = append(slow, n.node+" is up but did not answer in time")
			continue
		}
		if n.cause == late {
			n.cause = down
		}
		count[n.cause]++
		told = append(told, n.node+" "+n.what)
	}
	if told = append(told, slow...); len(told) > 0 {
		detail += ": " + strings.Join(told, ", ")
	}
	// The cause of an overload comes first, since clients see the beginning of a long text only.
	e := &Error{Err: ErrOverloaded, NoEffect: !o.mayBeThere}
	switch explained := count[down]+count[unable] > len(o.replicas)-o.w; {
	case !explained && count[full] > 0:
		e.Detail = "nodes have no room for this gateway's connection: see ringkv status; " + detail
	case o.overloaded, !explained && (len(slow) > 0 || o.timedOut):
		e.Detail = "the gateway or the nodes are overloaded, so send less at a time; " + detail
	case !explained && o.contended:
		e.Detail = "too many clients write this key at once, so try again in a moment; " + detail
	case count[down] > 0:
		e.Err, e.Detail = ErrQuorumUnavailable, detail+". Start the nodes that are down"
	default:
		e.Err, e.Detail = ErrQuorumUnavailable, detail
	}
	return e
}
