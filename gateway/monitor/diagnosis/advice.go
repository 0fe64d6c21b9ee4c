package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// slowSync is the time for an fsync from which the status names a disk, although requests may still succeed.
const slowSync = time.Second

// add adds a Todo. trouble is a format.
func (s *Status) add(do, trouble string, args ...any) {
	s.Todo = append(s.Todo, Todo{fmt.Sprintf(trouble, args...), do})
}

// advise adds what to do about each trouble.
func (f *Facts) advise(s *Status) {
	f.adviseOnLinks(s)
	for _, n := range f.View.Nodes() {
		if !f.Copies.Answered[n.ID] && !f.isOwnFault(n.ID) {
			s.add("see its log, and whether its disk and its links work",
				"%s passes its checks, and gives no answer to this gateway", n.ID)
		}
	}
	for _, n := range s.Nodes {
		if n.Slots > 0 {
			f.adviseOnReplica(s, n.ID)
		}
	}
	f.adviseOnGrowth(s)
	f.adviseOnRoom(s)
	f.adviseOnDown(s)
	f.adviseOnOutdatedGateway(s)
	f.adviseOnOutsiders(s)
	f.adviseOnRaise(s)
	f.adviseOnZones(s)
	for _, n := range s.Nodes {
		if n.Report == nil {
			continue
		}
		if n.WaitsToStop != "" {
			s.add("leave it running. It stops once the cluster can spare it, or after -stop-wait. To stop it at once, "+
				"even if keys become unavailable, run `kvnode stop-now` on its machine",
				"%s waits to stop, because %s", n.ID, printable(n.WaitsToStop))
		}
		if n.Unusable != "" {
			cause, do := splitAdvice(n.Unusable)
			s.add(do, "%s is not ready, because %s", n.ID, cause)
		}
		if n.Copying && f.Copies.Silent == 0 { // otherwise a removal may be the only way on
			s.add("wipe or remove no other node until it is done, or history may be lost",
				"%s is backfilling history", n.ID)
		}
		if n.Unrepaired > 0 {
			s.add("give the other nodes a minute, and keep their disks. Then see \"Damaged records\" in the manual",
				"%s has yet to repair %s", n.ID, count(n.Unrepaired, "damaged record", "damaged records"))
		}
		if n.Damaged > 0 {
			s.add("replace its disk soon. The other nodes repair the data",
				"%s has found %d damaged records", n.ID, n.Damaged)
		}
	}
	if f.Trouble != nil {
		do := "repair it. Meanwhile, requests go on with the last known nodes"
		if f.WritesBlocked {
			do = "repair it, or start the nodes that are down"
		} else if f.NeedsConsul || f.GatewayOutdated || len(f.Refusals) > 0 {
			do = "repair it"
		}
		s.add(do, "Consul gives no usable answer (%v)", f.Trouble)
	}
}

// adviseOnReplica adds what keeps a node that answers from serving its slots, or from being a copy of them.
func (f *Facts) adviseOnReplica(s *Status, id string) {
	c, impediment := f.Copies.Conditions[id], f.Copies.Impediments[id]
	if c == nil {
		return
	}
	if (c.SyncTime >= slowSync || impediment == wire.DiskIsSlow) && !s.namesSlowDisk(id) {
		s.add("find what else uses the disk, or whether its volume is throttled",
			"%s has a slow disk: an fsync takes %s", id, c.SyncTime.Round(100*time.Millisecond))
	}
	if impediment == wire.ClockIsLate {
		s.add("set the clocks right, and run an NTP client on each machine",
			"%s refuses this gateway's writes, since the time that it goes by is behind the gateway's", id)
	}
	unreached := slices.DeleteFunc(slices.Clone(c.Unreachable), f.isSilentOrFailed)
	switch lacks := f.Copies.Behind[id] > 0 || slices.Contains(f.Copies.CutOff, id); {
	case slices.Contains(f.Copies.Outdated, id):
		s.add("repair the Consul agent on its machine, and its links to the other nodes",
			"%s refuses requests, since it doesn't know the current placement", id)
	case lacks && len(unreached) > 0:
		s.add("open the firewall and the routes between the nodes",
			"%s can't reach %s, so it doesn't get the writes that it lacks", id, names(unreached))
	case lacks && impediment == 0 && s.Unavailable == 0: // otherwise the cause has its own line
		s.add("wait while it copies them from the other nodes. If that lasts, see its log",
			"%s may lack writes that it has missed", id)
	}
}

// isSilentOrFailed reports whether a node is itself to blame if another one can't use it. Nodes count one that answers
// "failed" as unreachable, although their links to it work.
func (f *Facts) isSilentOrFailed(id string) bool {
	r := f.Reports[id]
	return !f.Copies.Answered[id] || (r != nil && r.Failure != "") ||
		slices.ContainsFunc(f.View.Members(), func(m placement.Member) bool { return m.ID == id && m.Silent })
}

// adviseOnOutsiders adds nodes that can't join, and that the cluster has too few.
func (f *Facts) adviseOnOutsiders(s *Status) {
	for _, m := range f.View.Members() {
		row, listed := f.outsider(m)
		switch {
		case !listed:
		case !f.View.Document().Admits(m):
			s.add(fmt.Sprintf("start it with -replicas %d, as the others. To lower that number, see \"Changing the "+
				"number of replicas\" in the manual", s.Wanted), "%s is left out, as it was started with -replicas %d", m.ID, m.Replicas)
		case row.Report != nil && row.Failure != "":
			s.addFailure(m.ID, row.Failure)
		case m.CheckUnanswered && !m.Silent:
			s.addUnansweredCheck(m)
		case f.isKeptOutByCheck(m):
			s.add("make that check pass, deregister it from Consul, or end maintenance mode",
				"%s can't join while it %s", m.ID, failsCheck(m))
		case row.Reason == reasonSilent:
			s.add("check its firewall and its -advertise", "%s wants to join, and this gateway can't reach it", m.ID)
		}
	}
	doc := f.View.Document()
	if len(doc.Nodes) >= s.Wanted {
		return
	}
	do := "add a node"
	if doc.Nodes[0].Disk == "" {
		do = "set up a cluster with more -nodes, and restore a backup there"
	}
	s.add(do, "the cluster has %s, and needs %d for %s", count(len(doc.Nodes), "node", "nodes"), s.Wanted, copies(s.Wanted))
}

// addFailure adds why a node can't serve.
func (s *Status) addFailure(id, failure string) {
	cause, do := splitAdvice(failure)
	s.add(do, "%s can't serve: %s", id, cause)
}

// splitAdvice lays out a node's "cause: what to do" as the two parts of a Todo. Any other text is all cause.
func splitAdvice(text string) (cause, do string) {
	cause, do, _ = strings.Cut(printable(text), ": ")
	return cause, cmp.Or(do, "see its log")
}

// groupTodo moves each Todo behind the first one with the same advice, so that the advice can stand once.
func (s *Status) groupTodo() {
	first := map[string]int{}
	for i, todo := range slices.Backward(s.Todo) {
		first[todo.Do] = i
	}
	slices.SortStableFunc(s.Todo, func(a, b Todo) int { return first[a.Do] - first[b.Do] })
}

// names lists a few ids that another program has sent.
func names(ids []string) string { return printable(humantext.FirstFew(ids, 5)) }

// printable replaces what isn't fit for a terminal in the text of another program.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
