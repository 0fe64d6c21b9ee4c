//go:build smallring

package hashring

// The small ring has 128 slots, and is only for tests, whose clusters spend most of their time on the states of slots.
// Its data and placements are incompatible with the real ring's, so kvnode and kvgateway don't build with it.
const slotBits = 7
