// Package locks is a model of locks and fenced writes, as ringkv/integration/model is one of plain
// replication. Its tests play random histories of a few keys in one slot, and look for an order of the
// requests in which Consul's KV would have given the same answers.
//
//	PUT k       read, with ceiling 7: no lock                               write at 7
//	acquire k                                  prepare 6, accept 6: true
//	GET k                                                                                no session
//
// No order explains that history, since a PUT keeps a lock. It can happen only without the rule that a
// lock's ballot is above the ceiling. TestRules leaves out each rule in turn, and replays such a history.
//
// Messages are late or lost, gateways die, clocks differ, nodes restart, records are damaged or expire,
// tombstones are collected, and the slot moves key by key. Consul is down, stale or restored, or hides
// sessions. replica.Decide, replica.MayPromise, replica.Seen, package lineage, record.Clock and the
// methods of record.Lock are the real ones. A lock delay outlasts its history, and a slot begins to move
// only after its last move has ended.
//
//	go test ./integration/model/locks
//	go test ./integration/model/locks -runs 200000                  deeper
//	go test ./integration/model/locks -run Histories -seed 7 -v     one history, step by step
//
// requests_test.go has what gateway/handlers/consulkv does, gateway_test.go the coordinator, node_test.go a
// replica, upkeep_test.go handoff and repair, and consul_test.go what the answers are compared with.
package locks
