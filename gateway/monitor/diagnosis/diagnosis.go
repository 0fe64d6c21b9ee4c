// Package diagnosis computes the cluster status: a one-sentence summary, the state of each node, and
// what the operator should do.
//
//	placement, answers of the nodes ──► Judge ──► Status ──► JSON, text, page, metrics
//
// Judge only looks at what it is given. Package main of the gateway asks the nodes.
package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"ringkv/gateway/core/clusterclock"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/monitor/slowness"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// A Level is how a cluster is, in a word.
type Level string

// The levels.
const (
	Well  Level = "well"  // all keys have all of their copies, and all replicas serve
	Short Level = "short" // some keys lack copies, a replica doesn't serve, or a lock is split
	Down  Level = "down"  // some keys can't be served, or can only be read
)

// A Status is what people see of a cluster.
type Status struct {
	State   Level  `json:"state"`
	Summary string `json:"summary"`  // one sentence on how safe the keys are
	Copies  int    `json:"copies"`   // the fewest copies that any key has now
	Wanted  int    `json:"replicas"` // the replication factor
	MayFail int    `json:"may_fail"` // how many more nodes can fail without an outage
	Nodes   []Node `json:"nodes"`
	Move    *Move  `json:"move"` // null if no data moves
	// MoveLeft is about how long the move still takes, in seconds; 0 if that isn't known.
	MoveLeft float64 `json:"move_left_seconds"`
	Todo     []Todo  `json:"todo"` // the most urgent first
	// Limits are those that nodes or the gateway asked have reached recently. Todo has them, too.
	Limits []Limit `json:"limits"`
	// Unavailable is the number of slots, of 4,096, whose keys can't be served, or can only be read.
	Unavailable int `json:"unavailable_slots"`
	// Awaited has the ids of the nodes without whose data a move can't end.
	Awaited []string `json:"awaited"`
	// AwaitedRoom has the ids of the nodes with a full disk that have yet to complete a move.
	AwaitedRoom []string `json:"awaited_room"`
	// FullDisks has the ids of all nodes with a full disk.
	FullDisks []string `json:"full_disks"`
	// RoomLacking is how many bytes the other nodes lack to replace the nodes that are down, or else the largest.
	RoomLacking int64 `json:"room_lacking_bytes"`
	// Backup is the last successful backup, and null if none is known.
	Backup *Backup `json:"backup"`
	// BackupUnknown says that the description of the last backup can't be read.
	BackupUnknown bool `json:"backup_unknown,omitempty"`
	// Gateways is null if Consul doesn't list them.
	Gateways *Gateways `json:"gateways"`
	// Cluster is the cluster's ID, and empty while it has none.
	Cluster string `json:"cluster"`
	// Foreign has the running nodes that belong to other clusters. Todo has them, too.
	Foreign []ForeignNode `json:"foreign_nodes"`
	// WrongClocks has the programs whose clock is off by more than -max-clock-skew. Todo has them, too.
	WrongClocks []clusterclock.Report `json:"wrong_clocks"`
	// SplitLocks is the number of locks in adopted folders that have another holder in Consul.
	SplitLocks int `json:"split_locks"`
	// Slow has the nodes, gateways and Consul that stay slow, each with the likely cause. Todo has them, too.
	Slow []slowness.Finding `json:"slow"`
	// Open has what lets clients without a token into a secured cluster. Todo has it too, with the remedies.
	Open []Opening `json:"open"`
	// Deletions has the recursive deletes whose tombstones are still being written, the oldest first.
	Deletions []Deletion `json:"deletions,omitempty"`
}

// An Opening is a setting that leaves a secured cluster open. It doesn't change the Level, which is about copies of keys.
type Opening struct {
	Cause    string   `json:"cause"`    // such as no_trust; openapi.yaml lists all
	Programs []string `json:"programs"` // such as "node n4"; empty if the setting is Consul's
}

// A Node is one row of the table.
type Node struct {
	ID      string `json:"id"`
	Address string `json:"address,omitempty"`
	State   string `json:"state"`            // up, down, failed, joining, leaving or refused
	Reason  string `json:"reason,omitempty"` // a few words on a state, or on a fault of a node that is up
	Zone    string `json:"zone"`             // empty for none
	Weight  int    `json:"weight"`
	Slots   int    `json:"slots"` // how many slots the node is a replica of
	// Evicted says that it was taken out of the placement for being down, and wasn't given up.
	Evicted bool `json:"evicted,omitempty"`
	*Report      // null members if it doesn't answer
}

// A Report is what a node says of itself.
type Report struct {
	Version  string `json:"version"`
	Keys     int64  `json:"keys"`
	Bytes    int64  `json:"bytes"`                     // size of its current records
	Free     *int64 `json:"disk_free_bytes,omitempty"` // free bytes on its disk
	Size     int64  `json:"disk_size_bytes,omitempty"`
	MoveRate int64  `json:"move_rate,omitempty"`       // rebalance limit, in bytes a second
	Damaged  int    `json:"damaged"`                   // records found damaged since its start
	Copying  bool   `json:"history_copying,omitempty"` // history backfill is in progress
	// Unrepaired is the number of its damaged records that haven't been replaced yet.
	Unrepaired int `json:"unrepaired"`
	// MemoryFree is what is left of MemorySize, the node's memory for keys. It is nil if the node knows no limit.
	MemoryFree *int64 `json:"memory_free_bytes,omitempty"`
	MemorySize int64  `json:"memory_size_bytes,omitempty"`
	// While data moves, a node takes over one slot after the other.
	Owned     int `json:"slots_owned"`     // slots taken over so far
	Unsettled int `json:"slots_unsettled"` // owned slots that are not in sync yet

	Tombstones int64    `json:"tombstones"`        // deleted keys that await garbage collection
	Failure    string   `json:"failure,omitempty"` // why the node can't serve, and what to do
	Leaving    *Leaving `json:"leaving,omitempty"` // nil unless the node was asked to leave
	// WriteError is why its last write has failed, unless a full disk explains that.
	WriteError string `json:"write_error,omitempty"`
	// Unusable is why other nodes or gateways can't use the node since its start, as "cause: what to do".
	Unusable string `json:"unusable,omitempty"`
	// WaitsToStop is why a node that was told to stop still serves: see -stop-wait.
	WaitsToStop string `json:"waits_to_stop,omitempty"`
}

// Leaving is how far a node has come in leaving the cluster.
type Leaving struct {
	Detail string `json:"detail"`
}

// A Move is the way from one generation of the placement into another, as the nodes say how far
// they have come.
type Move struct {
	From     uint64   `json:"from"` // the generation that all nodes hold everything of
	To       uint64   `json:"to"`
	Why      string   `json:"why,omitempty"`
	Slots    int      `json:"slots"`    // copies of slots that move to other passing nodes
	Settled  int      `json:"settled"`  // moving copies that are in sync
	Progress float64  `json:"progress"` // Settled as a fraction of Slots
	Waiting  []string `json:"waiting"`  // passing nodes that lack something, or didn't say

	// Left is the time left at the observed rate, 0 if that isn't known. Clients get it as Status.MoveLeft.
	Left time.Duration `json:"-"`
}

// A Todo is a trouble, and what to do about it.
type Todo struct {
	Trouble string `json:"trouble"`
	Do      string `json:"do"`
}

// Facts are what Judge goes by.
type Facts struct {
	View    *placement.View
	Copies  coordinator.Copies
	Reports map[string]*Report // by node id; nil for those that didn't answer
	Move    *Move
	Trouble error // why Consul's last answer is of no use; nil if it is

	// The limits that were reached recently: by node id, and at the gateway that is asked.
	NodeLimits    map[string][]limits.Report
	GatewayLimits []limits.Report
	// Refusing has the ids of nodes that are up, and refuse this gateway because they are full.
	Refusing []string
	// Refusals has the words of each node that refuses it for another cause, and Unreached the error of the connection
	// to each node that runs according to others. Both are by node id.
	Refusals, Unreached map[string]string
	// Unlisted has the ids of the nodes among Refusals whose cause is that Consul doesn't list this gateway.
	Unlisted []string
	// TooOld has the running programs that have registered a version below wire.OldestVersion, such as "node n1".
	TooOld []string
	// OutdatedDisks has the key of the high-water mark of each node that has refused its data directory, by identity.
	OutdatedDisks map[string]string
	// Namesakes has, by ID, the address of each empty node that waits for the ID of a node of the cluster.
	Namesakes map[string]string
	// GatewayOutdated says that keys fail, and that the nodes have a later placement than View.
	GatewayOutdated bool
	// NeedsConsul says that some requests fail while Consul does.
	NeedsConsul bool
	// Dissenters has the ids of gateways whose -consul-keys or -from-consul differs from this one's.
	Dissenters []string
	// The programs whose consulacl.Status has OpenToProxies: nodes by id, and the gateway that is asked.
	NodesOpenToProxies   []string
	GatewayOpenToProxies bool
	// WritesBlocked says that this gateway acknowledges no write, since it can't confirm the table of folders.
	WritesBlocked bool
	// ClockError is why this gateway refuses all requests, since it can't tell the time; nil if it can.
	ClockError error

	Service              string                // the nodes' service in Consul
	Displaced, Contested *membership.Conflict  // see membership.Source
	LeftOut              placement.LeftOut     // a node that controllers don't add
	WrongClocks          []clusterclock.Report // as this gateway and the nodes report them, in any order
	Slow                 []slowness.Finding    // likewise
}

// Unknown is the status while no nodes are known. why says what stands in the way.
func Unknown(why string) *Status {
	return &Status{State: Down, Summary: "No key can be read or written yet: " + why + ".",
		Nodes: []Node{}, Todo: []Todo{}, Limits: []Limit{}, Unavailable: hashring.Slots,
		Awaited: []string{}, AwaitedRoom: []string{}, Foreign: []ForeignNode{}, WrongClocks: []clusterclock.Report{},
		Slow: []slowness.Finding{}, Open: []Opening{}}
}

// Judge says how the cluster is.
func Judge(f Facts) Status {
	doc := f.View.Document()
	f.dropReportsOfSuccessors()
	s := Status{Wanted: doc.Replicas, Copies: slices.Min(f.Copies.Slots[:]), MayFail: f.Copies.Spare,
		State: Well, Nodes: []Node{}, Move: f.Move, Todo: []Todo{}, Limits: []Limit{},
		Unavailable: f.Copies.Silent + f.Copies.ReadOnly, Awaited: []string{}, AwaitedRoom: []string{},
		FullDisks: append([]string{}, f.Copies.FullDisks...), Open: []Opening{}}
	short := 0 // slots that lack copies, and have the fewest
	for _, copies := range f.Copies.Slots {
		if copies == s.Copies && copies < s.Wanted {
			short++
		}
	}
	for _, identity := range f.Copies.Awaited {
		if id := placement.NodeID(identity); s.Move != nil && !slices.Contains(s.Awaited, id) {
			s.Awaited = append(s.Awaited, id)
		}
	}
	if f.WritesBlocked || f.ClockError != nil {
		s.Unavailable, s.MayFail = hashring.Slots, 0
	}
	damaged, double := f.damagedNodes(), f.servingDouble()
	if s.MayFail = max(s.MayFail-damaged, 0); double != "" {
		s.MayFail = 0
	}
	switch {
	case s.Unavailable > 0:
		s.State = Down
	case short > 0, f.Copies.Impaired > 0, damaged > 0, double != "":
		s.State = Short
	}
	s.Summary = f.sentence(&s, short)
	if s.State == Short && double != "" {
		s.Summary = double + " runs twice, so clients may get outdated values. " + s.Summary
	}
	s.Copies = max(min(s.Copies, s.Wanted-damaged), 0) // the nodes may have damage in the same key
	if s.State != Well {
		s.Summary = f.withOwnFaults(s.Summary)
	}
	f.addNodes(&s)
	f.addSlow(&s)
	f.advise(&s)
	if s.Move != nil && s.State != Down && len(s.AwaitedRoom) == 0 {
		s.MoveLeft = s.Move.Left.Seconds()
	}
	f.addLimits(&s)
	f.addClocks(&s)
	f.addDissenters(&s)
	f.addConflicts(&s)
	f.addOpenToProxies(&s)
	s.groupTodo()
	return s
}

// sentence is what an operator needs to know first.
func (f *Facts) sentence(s *Status, short int) string {
	const other = "No other node may fail."
	silent, placed := f.Copies.Silent, len(f.View.Document().Nodes)
	switch {
	case f.ClockError != nil && silent < hashring.Slots:
		return "No key can be read or written through this gateway now: the clocks differ."
	case f.WritesBlocked:
		return "No key can be written now, since the table of folders is out of reach on its nodes and in Consul. " +
			cannot(silent) + " be read either."
	case silent > 0 && len(f.Copies.Outdated)+len(f.Copies.CutOff) > 0:
		return cannot(silent) + " be read or written now: too few of their nodes can serve them."
	case silent == hashring.Slots:
		return "No key can be read or written now: too few nodes answer."
	case silent > 0:
		return cannot(silent) + " be read or written now: too few of the nodes that have them answer."
	case s.Unavailable > 0 && f.Copies.Unrepairable > 0:
		return cannot(s.Unavailable) + " be written now: " + f.whyReadOnly() +
			". Reads can fail, too, since a full disk lacks writes and another node is out."
	case s.Unavailable > 0:
		return cannot(s.Unavailable) + " be written now: " + f.whyReadOnly() + "."
	case s.Copies == 0: // all of their replicas were given up
		return fmt.Sprintf("%s no whole copy. %s", have(short), other)
	case short > 0 && s.Copies == placed && s.MayFail == 0:
		return fmt.Sprintf("All keys have only %s. No node may fail.", copies(s.Copies))
	case short > 0 && s.Copies == 1: // the other replicas fetch each key that is asked for
		return fmt.Sprintf("%s only one whole copy. %s", have(short), other)
	case short > 0 && s.MayFail > 0:
		return fmt.Sprintf("%s only %s. %s may still fail.", have(short), copies(s.Copies), nodes(s.MayFail))
	case short > 0:
		return fmt.Sprintf("%s only %s. %s", have(short), copies(s.Copies), other)
	case f.Copies.Impaired > 0:
		return "Not all nodes take writes. " + mayStillFail(s.MayFail)
	case f.damagedNodes() > 0:
		return "Some keys have a damaged copy. " + mayStillFail(s.MayFail)
	case s.MayFail == 0:
		return fmt.Sprintf("All keys have %s. No node may fail.", copies(s.Copies))
	}
	return fmt.Sprintf("All keys have %s. %s may fail.", copies(s.Copies), nodes(s.MayFail))
}

func mayStillFail(n int) string {
	if n == 0 {
		return "No node may fail."
	}
	return nodes(n) + " may still fail."
}

// damagedNodes returns how many nodes of the placement have damaged records that aren't repaired yet.
func (f *Facts) damagedNodes() (n int) {
	for _, node := range f.View.Document().Nodes {
		if r := f.Reports[node.ID]; r != nil && r.Unrepaired > 0 {
			n++
		}
	}
	return n
}

// whyReadOnly names the impediment of the nodes, if all have the same one.
func (f *Facts) whyReadOnly() string {
	kinds := slices.Compact(slices.Sorted(maps.Values(f.Copies.Impediments)))
	switch {
	case len(kinds) > 1, slices.ContainsFunc(f.Copies.FullDisks, f.failsToWrite):
		return "too many nodes refuse writes"
	case slices.Contains(kinds, wire.DiskIsSlow):
		return "too many disks are slow"
	case slices.Contains(kinds, wire.ClockIsLate):
		return "the clocks differ"
	}
	return "too many disks are full"
}

// part says how many keys so many slots have, as all slots have about as many.
func part(slots int) string {
	if slots == hashring.Slots {
		return "All keys"
	}
	return fmt.Sprintf("%d %% of the keys", max(1, 100*slots/hashring.Slots))
}

// cannot begins a sentence on what the keys of so many slots can't do.
func cannot(slots int) string {
	if slots == hashring.Slots {
		return "No keys can"
	}
	return part(slots) + " can't"
}

func have(slots int) string { return part(slots) + " have" }

// count writes small numbers as words.
func count(n int, one, many string) string {
	words := []string{"no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"}
	word := fmt.Sprint(n)
	if n < len(words) {
		word = words[n]
	}
	if n == 1 {
		return word + " " + one
	}
	return word + " " + many
}

func copies(n int) string { return count(n, "copy", "copies") }

// nodes begins a sentence.
func nodes(n int) string {
	text := count(n, "node", "nodes")
	return string(text[0]-'a'+'A') + text[1:]
}

// Left returns about how long a move still takes, 0 if that isn't known.
func (s *Status) Left() time.Duration {
	return time.Duration(s.MoveLeft * float64(time.Second))
}
