// Package ioerror tells the errors that say nothing about a file from those that do. After the former, the store must
// give up nothing.
package ioerror

import (
	"errors"
	"syscall"
)

// IsTransient reports whether a call has failed because the process or the machine lacked a resource for the moment.
func IsTransient(err error) bool {
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.EINTR:
		return true
	}
	return false
}
