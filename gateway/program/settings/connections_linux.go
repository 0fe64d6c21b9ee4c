package settings

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitRetransmissions closes a connection whose data isn't acknowledged. TCP sends no keep-alive probes meanwhile, and
// would retransmit for a quarter of an hour.
func limitRetransmissions(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		// A kernel without this option leaves it to the timeouts of requests.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(2*quietTime.Milliseconds()))
	})
}
