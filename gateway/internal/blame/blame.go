// Package blame decides whose fault it is that an operation has missed its quorum. A missing answer
// alone doesn't tell: the node may be frozen, or the answer may lie unread in a saturated gateway.
// Whether the node has been heard at all does.
package blame

import (
	"errors"
	"slices"
	"strings"

	"ringkv/gateway/wire"
)

// A Cause is why a replica didn't count for a quorum.
type Cause int

// The causes.
const (
	Unable Cause = iota // the node is up and gave a reason, such as a full disk
	Down                // the node is dead, frozen, partitioned, or fails its check
	Late                // the node's answer timed out; it may or may not be down
	busy                // the node is overloaded with other requests
	full                // the node is up but accepts no more connections
)

// A note is what went wrong last with one replica.
type note struct {
	node, what string
	why        Cause
}

// Notes are those of one operation, at most one for each node.
type Notes []note

// Add remembers why a node is of no help.
func (ns *Notes) Add(why Cause, node, what string) {
	for i := range *ns {
		if (*ns)[i].node != node {
			continue
		}
		// The last try of an operation often runs out of time. A reason that the node has given
		// before, such as earlier replicas that are down, says more.
		if why != Late || (*ns)[i].why != Unable {
			(*ns)[i] = note{node, what, why}
		}
		return
	}
	*ns = append(*ns, note{node, what, why})
}

// AddReply is Add for a reply that is an error or a refusal.
func (ns *Notes) AddReply(r wire.Reply) {
	why, what := Unable, r.Response.Detail
	switch status := r.Response.Status; {
	case errors.Is(r.Err, wire.ErrBacklog):
		why, what = Late, r.Err.Error()
	case errors.Is(r.Err, wire.ErrNodeFull):
		why, what = full, r.Err.Error()
	case r.Err != nil:
		why, what = Down, r.Err.Error()
	case status == wire.Overloaded, status == wire.Rejected:
		why = busy
	}
	if what == "" {
		what = "answered " + r.Response.Status.String()
	}
	ns.Add(why, r.Node, what)
}

// Excuse takes back the blame from a node that has answered after all.
func (ns *Notes) Excuse(node string) {
	for i := range *ns {
		if (*ns)[i].node == node {
			*ns = slices.Delete(*ns, i, i+1)
			return
		}
	}
}

// Facts are what a failed operation knows besides its Notes.
type Facts struct {
	Spare      int  // how many replicas it could have done without
	Overloaded bool // a replica has refused it for overload
	TimedOut   bool // its time ran out
	Contended  bool // other writes of the key were in its way
}

// Explain adds to detail what each replica had to say, and what to do. overload is true if the nodes
// that are down or unable don't explain the failure, and load does. isAlive reports whether a node is
// known to answer other requests.
func (ns Notes) Explain(detail string, f Facts, isAlive func(node string) bool) (_ string, overload bool) {
	var told, slow []string
	var count [full + 1]int
	for _, n := range ns {
		if n.why == Late && isAlive(n.node) {
			slow = append(slow, n.node+" is up but did not answer in time")
			continue
		}
		if n.why == Late {
			n.why = Down
		}
		count[n.why]++
		told = append(told, n.node+" "+n.what)
	}
	if told = append(told, slow...); len(told) > 0 {
		detail += ": " + strings.Join(told, ", ")
	}
	// The cause of an overload comes first, since clients see the beginning of a long text only.
	switch explained := count[Down]+count[Unable] > f.Spare; {
	case !explained && count[full] > 0:
		return "nodes have no room for this gateway's connection: see ringkv status; " + detail, true
	case f.Overloaded, !explained && (len(slow) > 0 || f.TimedOut):
		return "the gateway or the nodes are overloaded, so send less at a time; " + detail, true
	case !explained && f.Contended:
		return "too many clients write this key at once, so try again in a moment; " + detail, true
	case count[Down] > 0:
		return detail + ". Start the nodes that are down", false
	}
	return detail, false
}
