package oracle

import (
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// What CheckLinear takes of one key: beyond it, the search may need more time and memory than there
// is.
const (
	MaxLinearOps     = 100
	MaxLinearClients = 10
)

// CheckLinear returns an error unless each key's operations are linearizable (Herlihy and Wing,
// 1990), by exhaustive search (Porcupine). Writes of unknown outcome may take effect at any time
// after their call, or not at all; gets that weren't answered say nothing. It also fails if a key
// has more operations or clients than the limits above, or if the search of one key takes longer
// than timeout. What a Loss leaves need not be the newest, but everybody sees the same of it.
func CheckLinear(ops []Op, timeout time.Duration) error {
	return eachKey("each key is linearizable", ops, func(v *violation, key string, ops []Op) {
		ops = slices.DeleteFunc(ops, func(op Op) bool {
			return op.Outcome == Failed || (op.Kind == Get && op.Outcome != OK)
		})
		clients := map[int]bool{}
		for _, op := range ops {
			clients[op.Client] = true
		}
		if len(ops) > MaxLinearOps || len(clients) > MaxLinearClients {
			v.add("%q can't be judged: %d operations of %d clients, at most %d of %d", key,
				len(ops), len(clients), MaxLinearOps, MaxLinearClients)
			return
		}
		if search(visible(ops), timeout) == porcupine.Ok {
			return
		}
		switch search(ops, timeout) {
		case porcupine.Illegal:
			v.add("no order explains %q:%s", key, listing(ops))
		case porcupine.Unknown:
			v.add("%q was not decided within %v", key, timeout)
		}
	})
}

func listing(ops []Op) (text string) {
	for _, op := range ops {
		text += "\n" + op.String()
	}
	return text
}

// visible leaves out the writes of unknown outcome whose value nobody saw: they may as well have
// happened at the very end. Those that were seen had happened by then. That leaves so little to
// search that an order is found at once. If there is none, all operations have to be searched: one
// that was left out may explain why a Cas didn't find what it wanted.
func visible(ops []Op) (some []Op) {
	seen := map[string]int64{} // by value, when the first answer that tells of it came
	for _, op := range ops {
		value := op.Value
		if op.Kind == Cas {
			value = op.Wanted
		}
		if at, known := seen[value]; op.Found && (!known || op.Return < at) {
			seen[value] = op.Return
		}
	}
	for _, op := range ops {
		if op.puts() && op.Outcome == Unknown {
			at, known := seen[op.Value]
			if !known {
				continue
			}
			op.Outcome, op.Found, op.Return = OK, op.Kind == Cas, max(at, op.Call)
		}
		some = append(some, op)
	}
	return some
}

// search looks for an order of one key's operations.
func search(ops []Op, timeout time.Duration) porcupine.CheckResult {
	var events []porcupine.Operation
	for _, op := range ops {
		events = append(events, porcupine.Operation{
			ClientId: op.Client, Input: op, Call: op.Call, Return: op.settled(),
		})
	}
	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return content{} },
		Step: func(state, op, _ any) (bool, any) { return op.(Op).follows(state.(content)) },
	}, events, timeout)
}

// content is what a key holds.
type content struct {
	present bool
	value   string
	unseen  bool // after a Loss, nobody has looked yet at what is left
}

func (c content) String() string {
	if !c.present {
		return "absent"
	}
	return fmt.Sprintf("%.80q", c.value)
}

// contentOf returns what op has written or read.
func contentOf(op Op) content {
	return content{present: op.puts() || ((op.Kind == Get || op.Kind == Rewrite) && op.Found), value: op.Value}
}

// follows reports whether o may happen when the key holds before, and what it holds then.
func (o Op) follows(before content) (possible bool, after content) {
	after = contentOf(o)
	switch o.Kind {
	case Loss:
		return true, content{unseen: true}
	case Get:
		return before.unseen || before == after, after
	case Cas:
		matches := before == content{present: !o.Absent, value: o.Wanted} ||
			(before.unseen && o.Found)
		if !matches {
			after = before
		}
		return o.Outcome == Unknown || matches == o.Found, after
	}
	return true, after
}
