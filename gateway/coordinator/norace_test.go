//go:build !race

package coordinator_test

const defaultSeeds = 100
