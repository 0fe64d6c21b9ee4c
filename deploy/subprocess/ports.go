//go:build unix

package subprocess

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports are chosen below the ephemeral range, so that no outgoing connection takes a port while the
// process that listens on it is down.
const lowestPort, portCount = 20000, 10000

// reservations maps each reserved port to its lock socket, which the garbage collector would
// otherwise close.
var reservations sync.Map

// reserve locks a port against FreePorts in all processes, and reports whether it was unreserved.
// The lock is a UDP socket on the port portCount below, so it needs no file and leaves the port
// itself free. Children don't inherit it, and the kernel releases it when this process exits.
func reserve(port int) bool {
	lock, err := net.ListenPacket("udp", Loopback(port-portCount))
	if err != nil {
		return false
	}
	reservations.Store(port, lock)
	return true
}

// FreePorts returns ports of the loopback interface that are free for TCP and UDP.
// They stay reserved until this process exits, so a caller may bind them much later: until then,
// FreePorts doesn't return them again, in this process or in another.
func FreePorts(n int) ([]int, error) {
	var free []int
	for range 1000 {
		port := lowestPort + rand.IntN(portCount)
		// Reserve first: Listenable binds the port briefly, which could make its owner's bind fail.
		if !reserve(port) || Listenable(port) != nil {
			continue
		}
		if free = append(free, port); len(free) == n {
			return free, nil
		}
	}
	return nil, fmt.Errorf("there are no %d free ports from %d on", n, lowestPort)
}

// Listenable returns nil if a port of the loopback interface can be bound for TCP and UDP.
func Listenable(port int) error {
	tcp, err := net.Listen("tcp", Loopback(port))
	if err != nil {
		return err
	}
	udp, err := net.ListenPacket("udp", Loopback(port))
	if err != nil {
		return errors.Join(err, tcp.Close())
	}
	return errors.Join(tcp.Close(), udp.Close())
}
