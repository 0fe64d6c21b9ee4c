//go:build !smallring

package hashring

const slotBits = 12
