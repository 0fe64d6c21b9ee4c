// Package capability names what older programs lack. Programs of several releases run side by side during an upgrade,
// and read what the others have stored. Code and comments elsewhere name a capability, and only this file says which
// release has introduced it. deploy/docs/reference-formats.md has their commits and formats.
//
// The value of a capability is the newest version of the wire protocol in that release. So a program has it if it
// offers at least that version, in the handshake or in its registration (registry.WireMeta):
//
//	if member.Wire < capability.Locks { ... }
//
// Where no wire version is at hand, the capability's comment says how it is detected.
package capability

import "strings"

// Introduced by release 0.4.
const (
	// Locks are locks, intents and transactions of several keys, and the optional members of messages that came with
	// them. A store has segment format 5 from its first lock on. Detected by the wire version. A node with -format 4
	// registers with the version before, and so counts as lacking this and all later capabilities.
	Locks = 4
)

// Introduced by release 0.5.
const (
	// ClusterID tells clusters apart: the placement, registrations, the handshake and /status name the cluster's ID.
	// A program without it follows any placement, takes in any node, and drops the ID from a placement that it
	// writes. Detected by the wire version, and in a controller's requests by nodeclient.ClustersHeader.
	ClusterID = 5

	// ClockChecks limit the harm of a wrong clock: programs compare their clocks by wire.OpTime, and nodes keep
	// ceilings within record.MaxCeilingLead. Detected by the answer to wire.OpTime, and in a data directory by
	// short_ceilings in node.json.
	ClockChecks = 5

	// TombstoneSums spare a node sending keys that no client sees: lists have sums in place of tombstones, a write
	// fence compares digests, and change feeds leave out the decisions of transactions. Detected by the wire version.
	TombstoneSums = 5

	// TableMirror means that a node mirrors the table of folders into Consul. Detected by the wire version.
	TableMirror = 5

	// EnforcedOwners has every program obey the table of folders, with or without -from-consul. The table records the
	// entries of -consul-keys, moves note their folders and mark old copies, and /folders/restored takes a backup's
	// table. A program without it drops the table's newer members. Detected by the members "owners" and "trust" of a
	// gateway's registration, and by the version in /status.
	EnforcedOwners = 5

	// LockListing is a gateway's telling which keys are locks, as by /locks, so that commands can spare them.
	// Detected by the version in /status, or by a 404 of that route.
	LockListing = 5

	// BackupManifest is the manifest at the end of a backup and the label in its header. Detected by the file's header.
	BackupManifest = 5
)

// Introduced by release 0.6.
const (
	// DiskCondition is a node's reporting a full disk in its answers, and its wire.Condition. Detected by the wire
	// version.
	DiskCondition = 6

	// FolderSums let a gateway keep a cached folder through restarts of nodes, without listing it again: see
	// wire.ListOptions.Compare. Detected by the wire version, and by an answer without sums.
	FolderSums = 6

	// BinaryHistory is a node's answering history queries in a binary encoding, where past.Query asks for that.
	// Detected by the first bytes of the answer.
	BinaryHistory = 6

	// Roster is a node's telling by /members which nodes it reaches, and the rank that decides between two processes
	// with one ID. Detected by the answer of that route, and by the absence of a rank.
	Roster = 6

	// StreamOptions are the watch of a single key, /watch/KEY?single, and the end marker that lets streamed responses
	// pass a proxy with HTTP/1.0. Detected by the gateway's refusal, and by the header Ringkv-End-Marker.
	StreamOptions = 6
)

// Introduced by release 0.7.
const (
	// LastReplica lets one replica answer stale reads of a slot that has no quorum: see wire.ListOptions.Proofs.
	// Detected by the wire version, and by an answer without proofs.
	LastReplica = 7

	// ListSizes is a node's sending the sizes of values in a list, in place of the values: see wire.ListOptions.Sizes.
	// Detected by the wire version.
	ListSizes = 7

	// FeedPolls let one request ask about many change feeds: see wire.OpFeeds. Detected by the answer to that.
	FeedPolls = 7
)

// Introduced by release 0.9.
const (
	// StoppedFolders is a node's reporting its memory and the folders that grow too much, and a coordinator's refusing
	// new keys there: see wire.Stop. Detected by the wire version.
	StoppedFolders = 8

	// StopNow is the route /stop-now, which ends -stop-wait. Detected by the version in /status, or by a 404 of that route.
	StopNow = 8

	// FarPauses is a node's pausing the writers of locks for longer than wire.MaxPause. Nothing detects it: a node without
	// it cuts the pause short.
	FarPauses = 8
)

// Introduced by release 0.10.
const (
	// BulkWrites are the writes of a job that has an end, which nodes don't count as growth: see wire.Request.Bulk. With
	// them came wire.Stop.Spared and wire.Growth.Deleted. Detected by the wire version.
	BulkWrites = 9

	// NewestFirst lets anti-entropy compare only the newest records of a slot: see wire.Request.Since. Detected by an
	// answer with older records.
	NewestFirst = 9
)

// Introduced by release 0.11.
const (
	// BulkRecovery are the operations that carry many keys in one message: the scan that prefills a new replica, and the
	// batched ballots of an import. Detected by the wire version.
	BulkRecovery = 10
	// SlownessNotes are the measurements and findings that pings and pongs carry, by which slow components are named.
	// Detected by the wire version.
	SlownessNotes = 10
)

// Introduced by release 0.12.
const (
	// MoveJournal is a gateway's recording which keys clients write during an adoption, so that the final pass compares only
	// those. Detected by the member "journal" of a gateway's registration.
	MoveJournal = 11
	// BatchedChanges are batched ballots that replace or delete values: wire.OpPrepareBatchIf, and tombstones in a
	// wire.OpAcceptBatch. Detected by the wire version.
	BatchedChanges = 11
)

// Lacks reports whether a program is known to lack a capability, given the version in its /status, such as
// 0.4.0-dev+9779ff6. It is false for a version without a release's number, as releases before 0.4 report.
func Lacks(version string, capability int) bool {
	return strings.HasPrefix(version, "0.4.") && capability > Locks ||
		strings.HasPrefix(version, "0.5.") && capability > ClusterID ||
		strings.HasPrefix(version, "0.6.") && capability > DiskCondition ||
		strings.HasPrefix(version, "0.7.") && capability > FeedPolls ||
		strings.HasPrefix(version, "0.8.") && capability > FeedPolls ||
		strings.HasPrefix(version, "0.9.") && capability > FarPauses ||
		strings.HasPrefix(version, "0.10.") && capability > NewestFirst ||
		strings.HasPrefix(version, "0.11.") && capability > SlownessNotes
}
