//go:build unix

package process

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

// reserved has the ports that FreePorts has returned. A caller may bind its port much later.
var reserved sync.Map

// FreePorts returns ports of the loopback interface that are free for TCP and UDP.
// It never returns a port twice.
func FreePorts(n int) ([]int, error) {
	var free []int
	for range 1000 {
		port := lowestPort + rand.IntN(portCount)
		if _, taken := reserved.LoadOrStore(port, true); taken || Listenable(port) != nil {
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
