// Package transactions is a model of transactions that write several keys. Its tests play random
// histories of three keys, and look for one order of the requests that explains all answers.
//
//	set a and b   intent on a, a pending                             intent on b, b pending, committed
//	PUT a                                 replaces the pending record
//	GET b                                                  the old value
//
// No order explains that history: the PUT follows the transaction, and the GET follows the PUT. It can
// happen only without the rule that all intents stand before the first record is pending. TestRules
// leaves out each rule in turn, and replays such a history.
//
// Messages are late or lost, gateways freeze and die, clocks differ, nodes restart, values expire, slots
// move key by key, and the tombstones of keys and of decisions are collected, however young they are.
// record.VerdictOf, record.BallotOf, Record.Resolved, replica.Decide, replica.MayPromise and replica.Seen
// are the real ones.
//
// The model leaves out locks and ceilings (see ringkv/integration/model/locks), damaged records, the
// history, ballots that requests share, and change feeds. A write that would need package lineage has an
// unknown outcome. A transaction visits its keys in a random order, one at a time.
//
//	go test ./integration/model/transactions
//	go test ./integration/model/transactions -runs 10000000               deeper
//	go test ./integration/model/transactions -run Histories -seed 7 -v    one history, step by step
//
// transaction_test.go and gateway_test.go have what package coordinator does, requests_test.go the clients
// and gateway/handlers/consulkv, node_test.go replicas and their upkeep, and checker_test.go judges the answers.
package transactions
