package placement

import (
	"cmp"
	"slices"
	"time"

	"ringkv/hashring"
)

// A Member is a node as it registered itself, and how it is.
type Member struct {
	hashring.Member
	Addr     string // host:port that gateways and peers dial
	Disk     string // identity of its data directory, empty where it is not known
	Key      string // hash of its key for TLS, empty if it has none: see package mtls
	Replicas int    // copies of each key it was started with, 0 where it is not known
	Wire     int    // newest version of the wire protocol that it offers, 0 where it is not known
	Cluster  string // ID of its cluster; empty for a new node, and while its placement has none
	// ClusterNodes is the size of its placement, if Consul has that of another cluster; otherwise 0.
	ClusterNodes int
	// BootstrapExpect is how many empty nodes it takes to found a cluster with this one; 0 where it is not known.
	BootstrapExpect int

	// Unlisted says that the node isn't registered in the Consul that this program asks.
	Unlisted bool
	// Failing says that Consul doesn't recommend the node: it has a registry.FailedCheck, or isn't registered any more.
	Failing bool
	// ForeignCheck is the name of the failed check if an operator has added it, as for maintenance mode. It is any text.
	ForeignCheck string
	// CheckUnanswered says that Consul gets the node's heartbeats, and no response to its own HTTP check. That is also so
	// for a moment after the node has registered, and for some seconds after it has died.
	CheckUnanswered bool
	// Silent says that the node itself gives no answer, or one that it isn't well.
	Silent bool
}

// CheckAdvice says what to do about a Member with CheckUnanswered.
const CheckAdvice = "if that lasts, let Consul connect to the node's port (firewall, NetworkPolicy), or correct -advertise"

// Passing reports whether requests should go to the node first.
func (m *Member) Passing() bool { return !m.Failing && !m.Silent }

// A Snapshot is which nodes there were at one moment, and how. It is immutable.
type Snapshot struct {
	Members []Member  // sorted by ID, IDs distinct
	Foreign []Member  // running nodes of other clusters, which are no members; sorted by ID
	Changed time.Time // when this was first seen
	Doubles []Double  // nodes that run twice, sorted by ID
}

// A Double is a node of which two processes run with copies of one data directory, as after a machine was cloned.
type Double struct {
	ID    string
	Addr  string // address of the process that this program uses
	Other string // address of the other process
	// Stopped says that the other process has found out, and serves nothing. Otherwise both are registered and pass
	// their checks, which lasts only if they can't reach each other.
	Stopped bool
}

// Answering returns the members that aren't silent.
func (s *Snapshot) Answering() []Member {
	return slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return m.Silent })
}

// Member returns the member called id, nil if there is none.
func (s *Snapshot) Member(id string) *Member {
	i, found := slices.BinarySearchFunc(s.Members, id,
		func(m Member, id string) int { return cmp.Compare(m.ID, id) })
	if !found {
		return nil
	}
	return &s.Members[i]
}
