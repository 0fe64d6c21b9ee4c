// Package snapshots is a model of a list that reads from snapshots of the nodes. Its tests play random histories of four keys
// in three slots, and check that lists, reads, writes, conditional writes and transactions are linearizable together.
//
//	pass 1      each node: snapshot, then a cursor into its change feed
//	            <- the list takes effect here
//	pass 2      each node: snapshot, then the slots that have changed since the cursor
//	result      the snapshots of the unchanged nodes, if those are a quorum of every slot
//
// A key on which those nodes disagree is read, and another pass follows. The read counts only if no snapshot has a later
// version or ballot. Otherwise a write on A alone could reach C during the reads, and neither A nor B would report a change.
//
// Messages are late, lost or repeated, writes stay on a minority, nodes restart or are down, feeds overflow, records are
// damaged, anti-entropy runs, and a slot moves. An observer reads each key just before and after its value changes. TestRules
// leaves out each rule in turn, and replays a history that then goes wrong. TestScripts has those that are too rare to find.
//
// The model has no tombstone collection, and no pages. Package lists has the holds that let the list of a busy folder end, and
// package deletions has recursive deletes.
//
//	go test ./integration/model/snapshots
//	go test ./integration/model/snapshots -runs 500000                 deeper
//	go test ./integration/model/snapshots -run Histories -seed 7 -v    one history, request by request
//
// Start at list_test.go, which has the gateway's part of a list, and snapshot_test.go, which has the node's.
package snapshots
