// Package deletions is a model of a recursive delete as one decision, and of lists that read from snapshots of the nodes. Its
// tests play random histories on five nodes, and check two things: all reads, writes, transactions and lists are linearizable
// against a map from which the folder goes at once, and no point-in-time read has a part of the folder.
//
//	announce to a quorum of every slot     requests for the folder wait for the verdict
//	decide {prefix, version}               each node takes its older records for tombstones, and then writes those
//	finish                                 a quorum of each key has the tombstone, and the nodes keep only a floor
//
// Messages are late or lost, nodes restart, a key moves to a new epoch, gateways die at any step, and all clocks differ. A
// lock is a conditional write here, and each key is a slot of its own. Anti-entropy is left to the simulation. TestRules
// leaves out each rule in turn, and replays a history that then goes wrong.
//
//	go test ./integration/model/deletions
//	go test ./integration/model/deletions -runs 500000                 deeper
//	go test ./integration/model/deletions -run Histories -seed 7 -v    one history, request by request
//
// node_test.go has a replica, deleter_test.go the delete itself, and client_test.go all other requests.
package deletions
