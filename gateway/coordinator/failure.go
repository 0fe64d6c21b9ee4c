package coordinator

import (
	"fmt"
	"time"

	"ringkv/gateway/internal/blame"
)

// This file makes the error of an operation that has failed. Package blame decides whose fault that is.

// A Hearer is a Peers that knows whether nodes are alive. *wire.Pool is one, and has the comment.
// With other Peers, each node that doesn't answer in time counts as down.
type Hearer interface {
	Unheard(node string) time.Duration
}

// note remembers why a node is of no help, for the error that the operation may end with.
func (o *operation) note(node, what string) { o.notes.Add(blame.Unable, node, what) }

// isUnheard reports whether a node is known to have sent nothing for much of the operation's time.
func (o *operation) isUnheard(node string) bool {
	hearer, ok := o.c.peers.(Hearer)
	return ok && hearer.Unheard(node) >= min(o.c.timing.timeout, o.deadline.Sub(o.began))/4
}

// hangs reports whether a node is silent, and not just slow under load.
func (o *operation) hangs(node string) bool {
	_, known := o.c.peers.(Hearer)
	return o.c.peers.Silent(node) && (!known || o.isUnheard(node))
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
	detail, overload := o.notes.Explain(detail, blame.Facts{Spare: len(o.replicas) - o.w,
		Overloaded: o.overloaded, TimedOut: o.timedOut, Contended: o.contended}, o.isAlive)
	e := &Error{Err: ErrQuorumUnavailable, NoEffect: !o.mayBeThere, Detail: detail}
	if overload {
		e.Err = ErrOverloaded
	}
	return e
}
