// Package lists is a model of lists as snapshots. Its tests play random histories of a folder with tireless writers, and
// check that each list shows a state that a majority of the replicas had at one moment of its request.
//
//	writer     data=2 ─┤  pointer=2 ─┤
//	one pass   data: 1                  pointer: 2        no moment had that
//
// Nodes stall, one dies, a gateway freezes for seconds, and all clocks differ in time and in rate. TestRules leaves out
// each rule in turn, and replays a history that then goes wrong. The model has plain writes. Package deletions has
// recursive deletes, and ballots and moving slots are left to the simulation.
//
//	go test ./integration/model/lists
//	go test ./integration/model/lists -runs 20000                   deeper
//	go test ./integration/model/lists -run Histories -seed 7 -v     one history, step by step
//
// gateway_test.go has what gateway/core/coordinator/pass.go does, and node_test.go a replica.
package lists
