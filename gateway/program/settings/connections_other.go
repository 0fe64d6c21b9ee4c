//go:build !linux

package settings

import "syscall"

func limitRetransmissions(string, string, syscall.RawConn) error { return nil }
