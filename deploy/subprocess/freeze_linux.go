package subprocess

import "golang.org/x/sys/unix"

// isFrozen reports whether all threads of a child have stopped after a SIGSTOP.
func isFrozen(pid int) bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, pid, &info, unix.WSTOPPED|unix.WNOHANG|unix.WNOWAIT, nil)
	return err == nil && info.Signo != 0
}
