// Package simulation runs a whole cluster in one process, in fake time and with faults. Package
// oracle then judges whether the cluster kept its promises. It holds tests alone.
//
// Nodes and gateways are made of the real parts: coordinator, replica, store, placement,
// membership, controller, clock. Everything outside is a model: the network, the disks, Consul and
// the clocks. A seed decides the plan of a run, and the random numbers that those models draw. It
// decides the whole run only on the repeating runtime, a copy of Go's runtime with the edits in
// overlay_test.go. The stock runtime leaves map order, select and scheduling to chance. With -seed,
// the repeating runtime is the default:
//
//	go test ./integration/simulation -run 'TestSimulation$' -seed 7 -v
//
// A run that fails saves its history to a file, which -judge gives to the oracle again.
//
// A run has three acts: faults, healing, and convergence within a bound. At the end, the history of
// the clients and the data on all disks are judged. Start reading at run, in run_test.go.
// In one seed of three, the clients use locks instead of plain keys: see lockRun, in locks_test.go.
// In one of six, they write several keys in one step: see bank, in bank_test.go.
// The other seeds also import their keys: see useImports, in imports_test.go.
// Most of those, and the bank, also delete keys recursively: see deletions_test.go.
// All three kinds of users also replace values in batches of ballots: see batches_test.go.
// All of them read logs, which must agree with what clients were told: see logs_test.go.
// With -slips, a slip of an operator or a clock takes the place of the faults: see slipRun, in slips_test.go.
// In some seeds, several nodes join at once, or the number of replicas rises: see growth, in growth_test.go.
//
// TigerBeetle's VOPR and FoundationDB's simulation work like this (Zhou et al., "FoundationDB: A
// Distributed Unbundled Transactional Key Value Store", SIGMOD 2021).
package simulation
