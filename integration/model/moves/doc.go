// Package moves is a model of moving a folder between Consul's KV and ringkv while clients use it. Its
// tests play random histories of one or two keys, and require that each key is linearizable.
//
//	mover     claim   fence   copy   drain   closed   copy again   switch
//	PUT k=x   the table names Consul                                        Consul stores x: 200
//	GET k                                                                                    absent
//
// That history loses a write. It can happen only without the rule that a gateway reads the table again
// before it answers. TestRules leaves out each rule in turn, and replays such a history.
//
// Clients get, put, delete and compare-and-set by index. Movers take over from each other, and gateways
// cancel moves. Everybody pauses or dies, clocks differ, and a write arrives late or never.
//
// The table is a linearizable register. A key in ringkv is one acceptor with a promised ballot, which
// decides by the real replica.Decide and replica.MayPromise: ringkv/integration/model shows that a replica
// set behaves so. Consul's reads are consistent, and it is never restored from a snapshot. Nested folders are
// not modelled, and neither is the deletion of old copies after a release.
//
//	go test ./integration/model/moves
//	go test ./integration/model/moves -runs 200000                  deeper
//	go test ./integration/model/moves -run Histories -seed 7 -v     one history, step by step
//
// mover_test.go has what a mover does, gateway_test.go how a gateway serves a request, stores_test.go the
// table and both stores, locks_test.go sessions, leases_test.go the leases that spare reads of the table,
// tracking_test.go the journal, the change feed, TTLs and writes of several keys, and world_test.go the scheduler
// and the faults.
package moves
