//go:build !smallring

package tier

const smallRing = false
