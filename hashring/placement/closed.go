package placement

import "time"

// This file has the state of a rebuilt cluster. Such a cluster has taken the place of one that lost all its nodes, so its
// clients would take the missing keys for deleted ones. It is closed to them until a restore has brought the keys back:
//
//	founded where an earlier cluster has left traces in Consul ──┬──► closed ──► ringkv restore ──► opened
//	all nodes are removed by force ──────────────────────────────┘
//
// The state is part of the placement, so no program can reach the new nodes without knowing it. And it outlasts what the
// placement outlasts: restarts, an outage of Consul, and the loss or an old snapshot of Consul's data.
//
// The owner ownership.Unknown closes a single folder with the same kind of error, but can't replace this state. The ownership
// table is a key, so it is lost with the nodes, and reads of ringkv's own folders don't wait for it. Nor can this state replace
// that owner, which a gateway sets in an open cluster, and which keeps a restore out, too.

// Open returns the document that follows the closed document d, and lets clients in. at is the time from which on the
// nodes have had all restored keys.
func Open(d *Document, at time.Time) (*Document, error) {
	opened := *d
	opened.Closed, opened.Opened = false, at.UTC()
	return Next(&opened, d.Nodes, "opened to clients")
}
