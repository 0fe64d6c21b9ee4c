//go:build smallring

package tier

const smallRing = true
