//go:build race

package coordinator_test

// defaultSeeds is lower with the race detector, which is slow, and looks for the same in each seed.
const defaultSeeds = 20
