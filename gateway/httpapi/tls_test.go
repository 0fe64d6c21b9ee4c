package httpapi

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/mtls"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/clustertest"
)

// takeTLS has a server take TLS.
func takeTLS(t testing.TB) func(*http.Server) {
	t.Helper()
	own, err := mtls.New()
	if err != nil {
		t.Fatal(err)
	}
	return func(s *http.Server) { s.TLSConfig = mtls.Server(own, nil) }
}

// dialTLS connects by TLS over what wrap makes of the connection.
func dialTLS(t testing.TB, addr string, wrap func(net.Conn) net.Conn) *tls.Conn {
	t.Helper()
	c := tls.Client(wrap(dial(t, addr)), &tls.Config{InsecureSkipVerify: true})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func same(c net.Conn) net.Conn { return c }

func TestOnePortTakesPlainHTTPAndTLS(t *testing.T) {
	over := make(chan bool, 1)
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { over <- OverTLS(r) })
	addr := serve(t, h, 8, takeTLS(t))
	byteByByte := dialTLS(t, addr, func(c net.Conn) net.Conn { return slowWriter{c} })
	for _, tt := range []struct {
		name string
		conn net.Conn
		want bool
	}{
		{"plain", dial(t, addr), false},
		{"TLS", dialTLS(t, addr, same), true},
		{"TLS in many small parts", byteByByte, true},
	} {
		for range 2 {
			if resp, err := exchange(tt.conn, getA); err != nil || resp.StatusCode != 200 {
				t.Fatalf("%s: %v, %v, want 200", tt.name, resp, err)
			}
			if got := <-over; got != tt.want {
				t.Errorf("%s: OverTLS = %v, want %v", tt.name, got, tt.want)
			}
		}
	}
}

// slowWriter sends one byte at a time, to begin with.
type slowWriter struct{ net.Conn }

func (c slowWriter) Write(b []byte) (int, error) {
	for i := range min(len(b), 8) {
		if _, err := c.Conn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	n, err := c.Conn.Write(b[min(len(b), 8):])
	return n + min(len(b), 8), err
}

// A client that begins TLS and says nothing more holds up nobody, and not for ever.
func TestHalfAHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := NewServer(newTestRouter(t, clustertest.NewStore(t), Limits{}), quiet())
		takeTLS(t)(srv)
		connect := servePipes(t, srv, 8)
		began, half := time.Now(), connect()
		if _, err := half.Write([]byte{tlsHandshakeByte, 3, 1}); err != nil {
			t.Fatal(err)
		}
		other := tls.Client(connect(), &tls.Config{InsecureSkipVerify: true})
		if _, err := exchange(other, getA); err != nil || time.Since(began) >= headerTimeout {
			t.Errorf("another client meanwhile: %v after %v", err, time.Since(began))
		}
		if got, err := io.ReadAll(half); err != nil || len(got) > 0 {
			t.Errorf("the half-open handshake ends with %q, %v, want nothing", got, err)
		}
	})
}

// Errors of net/http are problems over TLS, too, and nothing goes out in plain text.
func TestErrorsOverTLS(t *testing.T) {
	addr := serve(t, newTestRouter(t, clustertest.NewStore(t), Limits{}), 8, takeTLS(t))
	var raw bytes.Buffer
	c := dialTLS(t, addr, func(c net.Conn) net.Conn { return recorded{c, &raw} })
	resp, err := exchange(c, "GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n")
	if err != nil || resp.StatusCode != 400 || resp.Header.Get("Content-Type") != problemType[0] {
		t.Errorf("a path that isn't valid = %v, %v, want a problem", resp, err)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("behind the answer comes %v, want the end", err)
	}
	if strings.Contains(raw.String(), "HTTP/1.1") {
		t.Error("the answer can be read without the key")
	}
}

// recorded keeps what comes in.
type recorded struct {
	net.Conn
	in *bytes.Buffer
}

func (c recorded) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	_, _ = c.in.Write(b[:n]) // never fails
	return n, err
}

// Without a TLSConfig, a client that speaks TLS gets what it always got.
func TestTLSThatIsOff(t *testing.T) {
	addr := serve(t, newTestRouter(t, clustertest.NewStore(t), Limits{}), 8, nil)
	err := dialTLS(t, addr, same).Handshake()
	if alert := (tls.RecordHeaderError{}); !errors.As(err, &alert) ||
		string(alert.RecordHeader[:]) != "HTTP/" {
		t.Errorf("TLS with a server without: %v, want an answer in plain HTTP", err)
	}
}

// TestTLSConnectionsMakeRoom: whoever closes an idle connection doesn't wait for its client.
func TestTLSConnectionsMakeRoom(t *testing.T) {
	const room = 4
	addr := serve(t, newTestRouter(t, clustertest.NewStore(t), Limits{}), room, takeTLS(t))
	for i := range 3 * room {
		if _, err := exchange(dialTLS(t, addr, same), getA); err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
	}
}

// A node answers a gateway that reads slowly. That takes longer than the node waits for one that
// reads nothing.
func TestAnAskerThatReadsSlowlyOverTLS(t *testing.T) {
	own, err := mtls.New()
	if err != nil {
		t.Fatal(err)
	}
	value := bytes.Repeat([]byte("value"), 50<<10)
	synctest.Test(t, func(t *testing.T) {
		links := wire.NewServer(wire.ServerOptions{Node: "n"}, answers{value})
		server := NewServer(links, quiet())
		server.TLSConfig = mtls.Server(own, nil)
		conns := make(chan net.Conn)
		go func() { // ends with the bubble
			_ = server.Serve(limitedTo(&pipeListener{conns: conns, closed: make(chan struct{})}, 8))
		}()
		p := wire.NewPool(wire.PoolOptions{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			here, there := net.Pipe()
			conns <- there
			return own.Secure(ctx, slowReader{here}, addr, own.Hash)
		}, DialTimeout: time.Minute})
		defer func() { p.Close(); links.Close(); _ = server.Close() }()
		began, to := time.Now(), make(chan wire.Reply, 1)
		p.Send("n", "n:1", &wire.Request{Op: wire.OpRead, Key: "k",
			ReplicaSet: &placement.ReplicaSet{Nodes: []string{"n"}}}, time.Now().Add(time.Hour), to)
		got := <-to
		if took := time.Since(began); got.Err != nil || took < 2*stallTimeout ||
			!bytes.Equal(got.Response.Record.Value, value) {
			t.Errorf("%v, %d bytes after %v, want %d after more than %v", got.Err,
				len(got.Response.Record.Value), took, len(value), 2*stallTimeout)
		}
	})
}

// answers is a node that has one value for all keys.
type answers struct{ value []byte }

func (a answers) Handle(req *wire.Request, respond func(wire.Response)) {
	respond(wire.Response{Status: wire.OK, Record: record.Record{Key: req.Key,
		Version: record.Version{HLC: 1}, Value: a.value}})
}

// slowReader reads 10 KiB a second.
type slowReader struct{ net.Conn }

func (c slowReader) Read(b []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return c.Conn.Read(b[:min(len(b), 1<<10)])
}

// A client may be slow, but not dead.
func TestPatienceWithClients(t *testing.T) {
	for _, tt := range []struct {
		reads int // bytes, each second
		want  error
	}{{1 << 10, nil}, {0, os.ErrDeadlineExceeded}} {
		synctest.Test(t, func(t *testing.T) {
			here, there := net.Pipe()
			defer there.Close()
			c := &tlsTransport{Conn: here}
			c.hijacked.Store(true)
			go func() {
				defer here.Close()
				began := time.Now()
				n, err := c.Write(make([]byte, 16<<10))
				if took := time.Since(began); !errors.Is(err, tt.want) || took < stallTimeout {
					t.Errorf("with %d bytes a second: %d written, %v after %v, want %v", tt.reads, n,
						err, took, tt.want)
				}
			}()
			for err := error(nil); err == nil; {
				time.Sleep(time.Second)
				if _, err = there.Read(make([]byte, tt.reads)); tt.reads == 0 {
					time.Sleep(2 * stallTimeout)
					break
				}
			}
			synctest.Wait()
		})
	}
}
