// Package usage computes disk usage for /du: the keys and bytes of each folder below a prefix, from
// the indexes of the nodes. Neither values nor lists of keys are sent. It does no authorization.
//
//	gateway ──► node a: the next keys after "app/f"?     a: up to "app/m"; sums; balance  7
//	        ──► node b: from "app/f" up to "app/m"?      b:                sums; balance -7
//
// The gateway asks enough nodes that each slot has a quorum among them. One of these counts the
// keys of the slot. The others confirm that they hold the same versions: the node that counts adds
// the fingerprint of a key to its balance once for each of them, and they subtract it. If the
// balances of a range don't add up to zero, the caller has to read that range with quorum reads.
//
// Start reading at Scan. The node's side is in node/replica/usage.go.
package usage

import (
	"fmt"
	"net/url"
	"strconv"
)

// Path is the route of a node that answers a Query.
const Path = "/usage"

// A Query asks a node about the keys that begin with Prefix and come after After.
type Query struct {
	Prefix, After string
	// First lets the node choose where the range ends. Otherwise it ends with the key Until, or with
	// the last key if Until is empty.
	First      bool
	Until      string
	Generation uint64   // the placement generation by which the node must hold its slots
	Without    []string // the nodes that aren't asked, by placement.Identity
}

// Parameters returns q as the query of a URL.
func (q Query) Parameters() url.Values {
	return url.Values{"prefix": {q.Prefix}, "after": {q.After}, "until": {q.Until},
		"first": {strconv.FormatBool(q.First)}, "without": q.Without,
		"generation": {strconv.FormatUint(q.Generation, 10)}}
}

// ParseQuery is the reverse of Parameters.
func ParseQuery(v url.Values) (q Query, err error) {
	q = Query{Prefix: v.Get("prefix"), After: v.Get("after"), Until: v.Get("until"),
		First: v.Get("first") == "true", Without: v["without"]}
	if q.Generation, err = strconv.ParseUint(v.Get("generation"), 10, 64); err != nil {
		return q, fmt.Errorf("generation must be that of the placement: %w", err)
	}
	return q, nil
}

// A Folder has the sums of the keys whose names are equal up to the first slash after the prefix.
// Keys without such a slash have the prefix as their Name.
type Folder struct {
	Name  string `json:"name"`
	Keys  int64  `json:"keys"`
	Bytes int64  `json:"bytes"` // the total size of the keys' values
}

// An Answer has the sums of one range of keys.
type Answer struct {
	Folders []Folder `json:"folders"` // sorted by name; a name may come more than once
	Until   string   `json:"until"`   // the last key of the range; empty if no key comes after it
	Balance uint64   `json:"balance"` // see the package comment
}
