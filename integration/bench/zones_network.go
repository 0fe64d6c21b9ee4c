//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/integration/harness/relay"
)

const relayHost = "127.0.0.2"

// A zoneNetwork delays and counts the TCP data between processes in different zones. Each server listens on 127.0.0.1
// and advertises the same port of relayHost, where a relay finds the calling process in /proc. That needs no
// privileges.
type zoneNetwork struct {
	roundTrip time.Duration
	zoneByPID sync.Map
}

// relayed replaces the servers' own addresses in text with those of their relays.
func relayed(text string) string { return strings.ReplaceAll(text, "127.0.0.1:", relayHost+":") }

// expose starts the relay of the server that listens at addr in a zone. It adds the bytes from and to other zones to
// crossed. A caller without a zone is disconnected, so that no traffic escapes the delay.
func (n *zoneNetwork) expose(addr string, zone int, crossed *atomic.Int64) (stop func(), err error) {
	listener, err := net.Listen("tcp", relayed(addr))
	if err != nil {
		return nil, err
	}
	return relay.Serve(listener, addr, func(caller net.Conn) (relay.Link, bool) {
		from, known := n.callerZone(caller)
		if from == zone {
			return relay.Link{}, known
		}
		return relay.Link{RoundTrip: n.roundTrip, Bytes: crossed}, known
	}), nil
}

// callerZone returns the zone of the process that holds the other end of an accepted connection.
func (n *zoneNetwork) callerZone(conn net.Conn) (zone int, known bool) {
	socket, err := callerSocket(conn)
	if err != nil {
		return 0, false
	}
	for pid, zone := range n.zoneByPID.Range {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
		for _, file := range files {
			if target, err := os.Readlink(file); err == nil && target == socket {
				return zone.(int), true
			}
		}
	}
	return 0, false
}

// callerSocket returns the other end of an accepted connection as /proc/PID/fd names it. It asks sock_diag(7), since
// each read of /proc/net/tcp walks all sockets of the machine.
func callerSocket(conn net.Conn) (name string, err error) {
	from, to := conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr)
	message := make([]byte, unix.SizeofNlMsghdr+56)
	binary.NativeEndian.PutUint32(message, uint32(len(message)))
	binary.NativeEndian.PutUint16(message[4:], unix.SOCK_DIAG_BY_FAMILY)
	binary.NativeEndian.PutUint16(message[6:], unix.NLM_F_REQUEST)
	request := message[unix.SizeofNlMsghdr:] // struct inet_diag_req_v2
	request[0], request[1] = unix.AF_INET, unix.IPPROTO_TCP
	binary.BigEndian.PutUint16(request[8:], uint16(from.Port))
	binary.BigEndian.PutUint16(request[10:], uint16(to.Port))
	copy(request[12:], from.IP.To4())
	copy(request[28:], to.IP.To4())
	binary.NativeEndian.PutUint64(request[48:], math.MaxUint64) // INET_DIAG_NOCOOKIE

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	if _, err := unix.Write(fd, message); err != nil {
		return "", err
	}
	response := make([]byte, 1024)
	if _, err := unix.Read(fd, response); err != nil {
		return "", err
	}
	if binary.NativeEndian.Uint16(response[4:]) != unix.SOCK_DIAG_BY_FAMILY {
		return "", fmt.Errorf("sock_diag finds no socket at %v", from)
	}
	const inodeOffset = unix.SizeofNlMsghdr + 68 // in struct inet_diag_msg
	return fmt.Sprintf("socket:[%d]", binary.NativeEndian.Uint32(response[inodeOffset:])), nil
}
