// Package relay puts a long network link between programs on loopback, for tests and benchmarks.
package relay

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Start adds the latency of a network on loopback: it forwards connections to addr, and delays data by
// half a round trip each way. It returns its own address. stop closes all connections.
func Start(addr string, roundTrip time.Duration) (own string, stop func(), err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	stop = Serve(listener, addr, func(net.Conn) (Link, bool) { return Link{RoundTrip: roundTrip}, true })
	return listener.Addr().String(), stop, nil
}

// A Link is the simulated network of one relayed connection.
type Link struct {
	RoundTrip time.Duration
	Bytes     *atomic.Int64 // counts both directions; may be nil
}

// Serve forwards each connection to addr over the link that route returns, or closes it if there is none.
func Serve(listener net.Listener, addr string, route func(caller net.Conn) (Link, bool)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer near.Close()
				over, ok := route(near)
				if !ok {
					return
				}
				far, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
				if err != nil {
					return
				}
				hangUp := func() { _, _ = near.Close(), far.Close() }
				defer context.AfterFunc(ctx, hangUp)()
				all.Go(func() { forward(near, far, over, hangUp) })
				forward(far, near, over, hangUp)
			})
		}
	})
	return func() { cancel(); _ = listener.Close(); all.Wait() }
}

// forward copies one direction. It goes on reading while earlier data waits, so the delay doesn't
// limit the bandwidth.
func forward(to, from net.Conn, over Link, hangUp func()) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	queue := make(chan chunk, 256)
	go func() {
		defer close(queue)
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			if over.Bytes != nil {
				over.Bytes.Add(int64(n))
			}
			queue <- chunk{append([]byte(nil), buffer[:n]...), time.Now().Add(over.RoundTrip / 2)}
		}
	}()
	defer hangUp()
	for c := range queue {
		time.Sleep(time.Until(c.due))
		if _, err := to.Write(c.data); err != nil {
			hangUp() // which ends the reader, and so this loop
		}
	}
}
