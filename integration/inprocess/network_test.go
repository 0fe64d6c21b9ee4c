package inprocess

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"

	"ringkv/integration/harness/tier"
)

// connect returns a connection from a host to one that it starts to listen on.
func connect(from, to *host) (client, server net.Conn, err error) {
	l, err := to.Listen(":80")
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	if client, err = from.DialContext(context.Background(), "tcp", l.Addr().String()); err == nil {
		server, err = l.Accept()
	}
	return client, server, err
}

func twoHosts(t *testing.T) (a, b *host) {
	n := newNetwork()
	return &host{network: n, ip: ip(t, "n1")}, &host{network: n, ip: ip(t, "n2")}
}

func TestConnectionsBehaveLikeTCP(t *testing.T) {
	tier.CI(t)
	nettest.TestConn(t, func() (client, server net.Conn, stop func(), err error) {
		a, b := twoHosts(t)
		client, server, err = connect(a, b)
		return client, server, func() { a.kill(); b.kill() }, err
	})
}

func TestFaultsOfTheNetwork(t *testing.T) {
	// pass sends a byte, and returns the error of the side that waits a second for it.
	pass := func(from, to net.Conn) error {
		_, _ = from.Write([]byte{1})
		_, err := to.Read(make([]byte, 1))
		return errors.Join(err, to.SetReadDeadline(time.Now().Add(time.Second)))
	}
	for name, tt := range map[string]struct {
		fault          func(a, b *host)
		up, down, dial error // of a connection that a has dialled, and of a new one
	}{
		"none":     {func(a, b *host) {}, nil, nil, nil},
		"killed":   {func(a, b *host) { b.kill() }, net.ErrClosed, io.EOF, syscall.ECONNREFUSED},
		"cut":      {func(a, b *host) { a.setFault(link{a.ip, b.ip}, cut) }, syscall.ECONNRESET, syscall.ECONNRESET, syscall.ECONNREFUSED},
		"cut back": {func(a, b *host) { a.setFault(link{b.ip, a.ip}, cut) }, nil, nil, nil},
		"isolated": {func(a, b *host) { a.setIsolated(b.ip, true) }, os.ErrDeadlineExceeded, os.ErrDeadlineExceeded, context.DeadlineExceeded},
		"held":     {func(a, b *host) { a.setFault(link{a.ip, b.ip}, held) }, os.ErrDeadlineExceeded, nil, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := twoHosts(t)
				client, server, err := connect(a, b)
				if err == nil {
					_, err = b.Listen(":81")
				}
				if err = errors.Join(err, server.SetReadDeadline(time.Now().Add(time.Second)),
					client.SetReadDeadline(time.Now().Add(2*time.Second))); err != nil {
					t.Fatal(err)
				}
				tt.fault(a, b)
				up, down := pass(client, server), pass(server, client)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
				defer cancel()
				_, dial := a.DialContext(ctx, "tcp", b.ip.String()+":81")
				if !errors.Is(up, tt.up) || !errors.Is(down, tt.down) || !errors.Is(dial, tt.dial) {
					t.Errorf("got %v, %v and %v; want %v, %v and %v", up, down, dial, tt.up, tt.down, tt.dial)
				}
				if name == "held" {
					time.AfterFunc(time.Millisecond, func() { a.setFault(link{a.ip, b.ip}, 0) })
					if _, err := server.Read(make([]byte, 1)); err != nil {
						t.Errorf("what was held doesn't arrive: %v", err)
					}
				}
			})
		})
	}
}
