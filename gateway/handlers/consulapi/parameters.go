package consulapi

import "slices"

// safeParameters are the query parameters with which a client can't search what its token may not read. filter and
// node-meta are not among them: Consul can apply those before its ACLs, and FilteredHeader then says whether a hidden
// entry has matched.
var safeParameters = []string{
	"token", "dc", "datacenter", "ns", "namespace", "partition", "ap", // who asks, and where
	"index", "hash", "wait", // blocking queries
	"stale", "max_stale", "consistent", "leader", "cached", // consistency
	"pretty", "near", // the format and the order
	// These are all that Consul's KV store has besides. It also takes the misspelled separator.
	"recurse", "keys", "raw", "separator", "seperator", "flags", "cas", "acquire", "release",
}

// IsSafeParameter reports whether a query parameter of a remote client may reach Consul.
func IsSafeParameter(name string) bool { return slices.Contains(safeParameters, name) }
