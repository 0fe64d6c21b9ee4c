// Package model asks whether a rule of the replication protocol is needed, and whether a new one is
// safe. Its tests play random histories of one key k, a few nodes and three gateways. Each must be
// linearizable: clients see k as if there were only one copy. The real decision whether a replica
// accepts a write, replica.Decide, is part of the model, and so is package lineage. Network, disks and
// clocks are numbers.
//
//	epoch 0: A, B, C are the replicas of k
//
//	PUT k=x   A, B accept version 5; the message to C is late     a majority: the client gets 200
//
//	epoch 1: B, C, D are the replicas of k, since A is away
//
//	GET k     C and D ask others before they answer in epoch 1, and hear of version 5 from B.
//	          B has promised epoch 1 by answering: it refuses all requests of epoch 0 from now on.
//	PUT k=x   the late message reaches C in epoch 0: refused
//
// Leave one rule out, say "a node catches up before it answers", and C tells a reader that k is
// absent. TestRules does so with every rule, and fails if no history shows the damage. It replays a known
// seed for each, and searches only if that has become harmless.
//
//	go test ./integration/model
//	go test ./integration/model -runs 200000           deeper
//	go test ./integration/model -run Histories -seed 7 -v     one history, step by step
//
// To try a change of the protocol, change replica_test.go (what a node does), coordinator_test.go
// (what a gateway does) or lineage_test.go (how it resolves a lost race). promises_test.go has the
// promises in memory that batches use. The package is no test of the real code:
// ringkv/integration/simulation is. Locks have a model of their own, in package locks, and so has
// moving a folder from or to Consul, in package moves.
package model
