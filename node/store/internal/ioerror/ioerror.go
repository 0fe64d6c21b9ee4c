// Package ioerror tells the errors that say nothing about a file from those that do. After the former, the store must
// give up nothing.
package ioerror

import (
	"errors"
	"io/fs"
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

// IsDiskFault reports whether the disk or the file system has failed a call, as with EIO. A bad sector stays, but
// network storage may recover within seconds, so only time tells whether the file is damaged.
func IsDiskFault(err error) bool {
	_, isErrno := errors.AsType[syscall.Errno](err)
	return isErrno && !IsTransient(err) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission)
}
