package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringkv/hashring"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

// A ForeignNode is a running node that stays out, since it belongs to another cluster.
type ForeignNode struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	Cluster string `json:"cluster"`
}

// addConflicts puts what is to do about other clusters first. Advice about nodes that seem down would
// mislead until that is settled.
func (f *Facts) addConflicts(s *Status) {
	doc := f.View.Document()
	s.Cluster, s.Foreign = doc.Cluster, []ForeignNode{}
	clusters := map[string][]string{}
	for _, m := range f.View.Foreign() {
		s.Foreign = append(s.Foreign, ForeignNode{m.ID, m.Addr, m.Cluster})
		clusters[m.Cluster] = append(clusters[m.Cluster], m.ID)
	}
	var todo []Todo
	switch {
	case f.Contested != nil:
		s.State, s.Unavailable, s.MayFail = Down, hashring.Slots, 0
		s.Summary = "No key can be read or written now: it isn't clear which cluster is meant."
		todo = append(todo, Todo(*f.Contested))
	case f.Displaced != nil:
		todo = append(todo, Todo(*f.Displaced))
	default:
		for _, other := range slices.Sorted(maps.Keys(clusters)) {
			todo = append(todo, f.adviseOnForeign(other, clusters[other]))
		}
	}
	if id, why := f.leftOut(); id != "" {
		cause, do, advised := strings.Cut(printable(why), ": ")
		// A node whose data is from 0.4 or earlier names no cluster, so only the controller knows that it
		// has another.
		if !advised {
			do = "check its -service and CONSUL_HTTP_ADDR. To add it here, start it with an empty -data"
		}
		todo = append(todo, Todo{id + " is left out: " + cause, do})
	}
	todo = append(todo, f.adviseOnDoubles()...)
	s.Todo = slices.Insert(s.Todo, 0, todo...)
}

// leftOut returns the node that Facts.LeftOut names, and why it stays out. id is empty if the status knows the
// cause by itself, or if there is no such node.
func (f *Facts) leftOut() (id, why string) {
	doc := f.View.Document()
	for _, m := range f.View.Members() {
		if m.ID == f.LeftOut.Node && !m.Failing && !doc.Has(m.ID, m.Disk) &&
			!doc.Departed(placement.Identity(m.ID, m.Disk)) && doc.Admits(m) {
			return m.ID, f.LeftOut.Reason
		}
	}
	return "", ""
}

// servingDouble returns the id of a node that runs twice, and may serve twice; empty if there is none.
func (f *Facts) servingDouble() string {
	for _, d := range f.View.Doubles() {
		if !d.Stopped {
			return d.ID
		}
	}
	return ""
}

// adviseOnDoubles returns a Todo for each node that runs twice.
func (f *Facts) adviseOnDoubles() (todo []Todo) {
	for _, d := range f.View.Doubles() {
		trouble := fmt.Sprintf("%s runs twice, at %s and at %s", d.ID, printable(d.Addr), printable(d.Other))
		if d.Stopped {
			trouble += ", where it has stopped serving"
		}
		todo = append(todo, Todo{trouble, "stop the process at " + printable(d.Other) +
			". To make its machine a new node, give it an empty -data and its own -id"})
	}
	return todo
}

func (f *Facts) adviseOnForeign(other string, ids []string) Todo {
	doc, verb := f.View.Document(), "belongs"
	if len(ids) > 1 {
		verb = "belong"
	}
	todo := Todo{
		Trouble: fmt.Sprintf("%s %s to another cluster, %s, and must stay out of %s", strings.Join(ids, ", "),
			verb, other, doc.ClusterID()),
		Do: "check -service and CONSUL_HTTP_ADDR there. To add a node here, start it with an empty -data",
	}
	switch {
	case doc.Nodes[0].Disk == "": // a fixed list
		todo.Do = "start each node with its own -data, or with an empty one"
	case other != placement.UnknownCluster && !placement.OfOtherService(other, f.Service):
		todo.Do += ". If this cluster was founded by mistake, stop its nodes and gateways. " +
			membership.WayBack(f.Service, other)
	}
	return todo
}

// addDissenters adds a Todo for gateways that disagree with this one on the keys that Consul has.
func (f *Facts) addDissenters(s *Status) {
	if len(f.Dissenters) == 0 {
		return
	}
	who := "gateway " + escaped(slices.Min(f.Dissenters)) + " has"
	if more := len(f.Dissenters) - 1; more > 0 {
		who = "gateway " + humantext.AndMore(escaped(slices.Min(f.Dissenters)), more) + " have"
	}
	s.Todo = append(s.Todo, Todo{who + " another -consul-keys or -from-consul than this one, so clients may look for " +
		"a key or a lock in two places", "start all gateways with the same values"})
}

// WithSplitLocks returns a copy of s in which n locks of adopted folders have another holder in Consul. Like a node
// that runs twice, that is a split brain in which all keys are served, so the state is Short unless it is worse.
func (s Status) WithSplitLocks(n int) *Status {
	if s.SplitLocks = n; n == 0 {
		return &s
	}
	if s.State == Well {
		s.State = Short
	}
	s.Summary = "Split brain: " + count(n, "lock has", "locks have") + " another holder in Consul. " + s.Summary
	return &s
}
