//go:build unix && !linux

package subprocess

// isFrozen assumes that a SIGSTOP takes effect at once, since not every system has waitid.
func isFrozen(int) bool { return true }
