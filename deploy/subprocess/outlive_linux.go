package subprocess

import "syscall"

// attributes puts the child into a process group of its own: Ctrl-C then reaches only the parent,
// which stops its children in order. The kernel kills the child when the parent dies.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
