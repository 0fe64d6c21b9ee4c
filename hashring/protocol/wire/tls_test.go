package wire

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/auth/mtls"
)

type dialer = func(context.Context, string) (net.Conn, error)

// startPlain starts a node, and returns what connects to it.
func startPlain(t testing.TB, opts ServerOptions, h Handler) (*node, dialer) {
	t.Helper()
	return startNode(t, "127.0.0.1:0", opts, h), Dial
}

// startSecure starts a node that takes TLS only, and returns what connects to it.
func startSecure(t testing.TB, opts ServerOptions, h Handler) (*node, dialer) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	own, err := mtls.New()
	if err != nil {
		t.Fatal(err)
	}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return own.Secure(ctx, conn, addr, own.Hash)
	}
	return serveOn(t, tls.NewListener(listener, mtls.Server(own, nil)), opts, h), dial
}

// Over TLS, values come whole, however they were cut into records.
func TestValuesOverTLS(t *testing.T) {
	n, dial := startSecure(t, ServerOptions{MaxValue: 1 << 20}, newMemory())
	p := startPool(t, PoolOptions{MaxValue: 1 << 20, Dial: dial})
	to := make(chan Reply, 20)
	sizes := []int{0, 1, largeValue, recordSize - 1, recordSize, 3*recordSize + 1, 1 << 20}
	for _, size := range sizes { // they travel together
		p.Send("n1", n.addr, writeOf(fmt.Sprint(size), strings.Repeat("value", size)[:size]),
			time.Now().Add(patience), to)
	}
	for range sizes {
		if got := receive(t, to); got.Err != nil || got.Response.Status != OK {
			t.Errorf("write = %+v", got)
		}
	}
	for _, size := range sizes {
		got := ask(t, p, "n1", n.addr, readOf(fmt.Sprint(size)), patience)
		if value := string(got.Response.Record.Value); value != strings.Repeat("value", size)[:size] {
			t.Errorf("%v: %d bytes came back, want the %d that were written", got.Err, len(value), size)
		}
	}
}
