package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/placement"
)

// adviseOnDown adds a Todo for each node that is down or fails a check, and for each earlier disk
// that a handoff waits for. Call it after adviseOnRoom.
func (f *Facts) adviseOnDown(s *Status) {
	noQuorum := f.Copies.Silent > 0
	checks := "see the output of its checks in Consul"
	if f.View.Document().Nodes[0].Disk == "" { // a fixed list has no Consul
		checks = "see its log, and its /health-check"
	}
	// From afar, a node whose machine has another address looks like one that has ended.
	const start = "start it. If it runs, check that its machine still has the address that it advertises"
	const restore = "start it with that disk"
	lesser := s.Todo // a node that has failed may be the cause of these, so it goes first
	s.Todo = []Todo{}
	var todo, succeeded []Todo
	var gone []string // ids for kvnode remove
	var outdated []placement.Node
	down := func(n placement.Node, trouble, do string) {
		if f.isOutdated(n) {
			outdated = append(outdated, n)
			return
		}
		if r := f.Reports[n.ID]; r != nil && r.Failure != "" && (f.Copies.Answered[n.ID] || f.isEvicted(n.ID)) {
			s.addFailure(n.ID, r.Failure)
			return
		}
		if f.Copies.Answered[n.ID] {
			if m := f.member(n.ID); m.CheckUnanswered {
				s.addUnansweredCheck(m)
				return
			}
			s.Todo = append(s.Todo, Todo{n.ID + " answers, and " + failsCheck(f.member(n.ID)), checks})
			return
		}
		if m := f.member(n.ID); m.Disk != n.Disk && f.isKeptOutByCheck(m) && !noQuorum { // adviseOnOutsiders names the check
			return
		}
		if addr := f.Namesakes[n.ID]; addr != "" {
			trouble = fmt.Sprintf("%s is down, and an empty node at %s waits for its ID", n.ID, printable(addr))
			if !noQuorum {
				succeeded = append(succeeded, Todo{trouble, fmt.Sprintf("if that is its replacement, run `kvnode remove -yes "+
					"%s` on another node (without -yes, that is a preview). Otherwise start %[1]s", n.ID)})
				return
			}
			do = "start the node that has the data"
		}
		if successor := f.successorOf(n.ID); successor != "" {
			trouble = fmt.Sprintf("%s is down, and %s runs at its address without its disk", n.ID, successor)
			if !noQuorum {
				succeeded = append(succeeded, Todo{trouble, "if that disk is lost, " + removalSteps(n.ID, "-yes")})
				return
			}
			do = restore
		}
		todo, gone = append(todo, Todo{trouble, do}), append(gone, n.ID)
	}
	const replaced = "%s runs without the data of its earlier disk"
	for _, n := range f.View.Down() {
		if f.isOwnFault(n.ID) {
			continue
		}
		if noQuorum && slices.ContainsFunc(f.View.Joining(),
			func(m placement.Member) bool { return m.ID == n.ID }) {
			do := restore
			if f.OutdatedDisks[placement.Identity(n.ID, n.Disk)] != "" {
				do = "start it with a copy of that disk that isn't outdated"
			}
			down(n.Node, fmt.Sprintf(replaced, n.ID), do)
			continue
		}
		do := start
		if !noQuorum { // otherwise an empty node would bring no key back
			do += ". If its disk is lost, start it without its data"
		}
		down(n.Node, n.ID+" has been down since "+n.Since.UTC().Format(time.DateTime+" UTC"), do)
	}
	for _, n := range f.View.Evicted() {
		if id, _ := f.leftOut(); id != n.ID { // that one runs
			down(n, n.ID+" is down, and was taken out of the placement", start)
		}
	}
	for _, identity := range f.Copies.Awaited {
		switch id := placement.NodeID(identity); {
		case slices.Contains(gone, id), f.isOwnFault(id):
		case f.View.Document().HasLeft(identity):
			todo = append(todo, Todo{id + " stopped before it had handed over its data", "start it"})
			gone = append(gone, id)
		case f.isReplaced(identity):
			todo, gone = append(todo, Todo{fmt.Sprintf(replaced, id), restore}), append(gone, id)
		}
	}
	// A fixed list of nodes can't be changed. And outdated data may bring a quorum back without a removal.
	if f.View.Document().Nodes[0].Disk != "" && (!noQuorum || len(outdated) == 0) && !f.isCutOff() {
		for i := range todo {
			todo[i].Do += f.removalAdvice(gone, noQuorum, s.RoomLacking > 0)
		}
	}
	stopped := slices.DeleteFunc(gone, func(id string) bool { return f.Reports[id] != nil })
	s.Todo = slices.Insert(s.Todo, 0, slices.Concat(todo, succeeded, f.adviseOnOutdated(outdated, stopped))...)
	s.Todo = append(s.Todo, lesser...)
}

// isCutOff reports whether no node answers this gateway although some pass their checks. It then can't tell whether any
// disk is lost.
func (f *Facts) isCutOff() bool {
	doc, passes := f.View.Document(), false
	for _, m := range f.View.Members() {
		if f.Copies.Answered[m.ID] {
			return false
		}
		passes = passes || (!m.Failing && doc.Has(m.ID, m.Disk))
	}
	return passes
}

// member returns the member with an ID, or the zero Member.
func (f *Facts) member(id string) placement.Member {
	if i := slices.IndexFunc(f.View.Members(), func(m placement.Member) bool { return m.ID == id }); i >= 0 {
		return f.View.Members()[i]
	}
	return placement.Member{}
}

// failsCheck names the check that a node fails, unless that is one of ringkv's own.
func failsCheck(m placement.Member) string {
	if m.ForeignCheck == "" {
		return "fails a check"
	}
	return fmt.Sprintf("fails the check %.60q", m.ForeignCheck)
}

// isKeptOutByCheck reports whether a node outside the placement runs, and fails an operator's check.
func (f *Facts) isKeptOutByCheck(m placement.Member) bool {
	row, listed := f.outsider(m)
	return listed && row.State == stateJoining && m.ForeignCheck != ""
}

// addUnansweredCheck adds that Consul can't reach a node that runs.
func (s *Status) addUnansweredCheck(m placement.Member) {
	s.add(placement.CheckAdvice, "Consul's health check can't reach %s at %s", m.ID, printable(m.Addr))
}

// removalAdvice says how to remove lost nodes from the cluster.
func (f *Facts) removalAdvice(ids []string, noQuorum, noRoom bool) string {
	doc, names, first := f.View.Document(), strings.Join(ids, " "), ""
	isLeft := func(n placement.Node) bool { return !slices.Contains(ids, n.ID) }
	switch {
	case noQuorum && !slices.ContainsFunc(doc.Nodes, isLeft) && len(f.View.Joining()) == 0: // no node could run a removal
		return ". " + recoveryAdvice
	case noQuorum && !slices.ContainsFunc(doc.Nodes, isLeft):
		return ". " + recoveryAdvice + ". To give up all keys instead, " + removalSteps(names, lossyRemoval)
	case noQuorum: // all at once, since they may be refused one by one
		return ". If it won't return, " + removalSteps(names, lossyRemoval) + ". That can lose acknowledged writes"
	case len(ids) > 1:
		names = "ID"
	}
	if len(f.View.Nodes()) < doc.Replicas || (noRoom && len(f.View.Down()) > 0) {
		first = "start a new node, and then "
	}
	return ". If it won't return, " + first + removalSteps(names, "-yes")
}

const (
	recoveryAdvice = `If all disks are lost, rebuild the cluster and run ringkv restore: see "Disaster recovery" in the manual`
	lossyRemoval   = "-yes -accept-loss"
)

func removalSteps(ids, flags string) string {
	return fmt.Sprintf("remove the lost node. Preview that with `kvnode remove %s` on another node. Confirm it with "+
		"`kvnode remove %s %[1]s`", ids, flags)
}

// isReplaced reports whether the node of this identity runs with another disk now.
func (f *Facts) isReplaced(identity string) bool {
	return slices.ContainsFunc(f.View.Members(), func(m placement.Member) bool {
		return m.ID == placement.NodeID(identity) && placement.Identity(m.ID, m.Disk) != identity
	})
}
