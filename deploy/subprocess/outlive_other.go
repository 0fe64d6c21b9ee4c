//go:build unix && !linux

package subprocess

import "syscall"

// attributes puts the child into a process group of its own: Ctrl-C then reaches only the parent,
// which stops its children in order. If the parent is killed, its children keep running.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
