package load

import (
	"fmt"
	"math/rand/v2"

	"ringkv/integration/harness/oracle"
)

// A Step is what a client does next.
type Step struct {
	Kind oracle.Kind
	Key  string
}

// A Workload decides what the i-th operation of a client is.
type Workload func(client, i int) Step

// The size of a load: enough to be in the middle of something whenever a fault comes, and not so
// much that two cores are busy with it.
const (
	Clients    = 8
	Rate       = 500 // operations a second, of all clients
	validAcked = 500 // operations before the first fault, below which a run tells nothing
	valueSize  = 200 // bytes
	sharedKeys = 8
)

// Steady writes keys that are written once. It also reads and writes a few keys that all clients
// share, and deletes half of those now and then.
func Steady(client, i int) Step {
	shared := rand.IntN(sharedKeys)
	key := fmt.Sprintf("shared/%d", shared)
	switch {
	case i%4 == 0:
		return Step{oracle.Put, fmt.Sprintf("once/%d/%d", client, i)}
	case i%4 > 1:
		return Step{oracle.Get, key}
	case shared%2 == 0 && rand.IntN(4) == 0:
		return Step{oracle.Delete, key}
	}
	return Step{oracle.Put, key}
}

// Churning is Steady with fewer reads and more overwrites, so that a store has garbage to collect.
func Churning(client, i int) Step {
	if i%4 == 3 {
		return Step{oracle.Put, fmt.Sprintf("shared/%d", rand.IntN(sharedKeys))}
	}
	return Steady(client, i)
}

// Changing has all clients at one key after the other, with deletes and compare-and-set. No key has
// more operations than oracle.CheckLinear takes, with some left for the last reads. It also writes
// keys that are written once.
func Changing(client, i int) Step {
	if i%4 == 0 {
		return Step{oracle.Put, fmt.Sprintf("once/%d/%d", client, i)}
	}
	const each = oracle.MaxLinearOps / Clients
	kinds := []oracle.Kind{
		oracle.Put, oracle.Get, oracle.Get, oracle.Delete, oracle.Cas, oracle.Cas,
	}
	return Step{kinds[rand.IntN(len(kinds))], fmt.Sprintf("changing/%d", (i-i/4)/each)}
}
