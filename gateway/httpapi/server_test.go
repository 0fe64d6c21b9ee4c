package httpapi

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

const testTimeout = 10 * time.Second

// serve serves h as the programs do until the test ends, and returns its address. change, if given,
// changes the server's limits before.
func serve(t testing.TB, h http.Handler, maxConns int, change func(*http.Server)) string {
	t.Helper()
	srv := NewServer(h, quiet())
	if change != nil {
		change(srv)
	}
	return serveOn(t, srv, func(l net.Listener) net.Listener { return limitedTo(l, maxConns) })
}

// serveOn serves until the test ends, on what wrap makes of a listener.
func serveOn(t testing.TB, srv *http.Server, wrap func(net.Listener) net.Listener) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- srv.Serve(wrap(l)) }()
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := <-done; err != http.ErrServerClosed {
			t.Errorf("Serve = %v, want %v", err, http.ErrServerClosed)
		}
	})
	return l.Addr().String()
}

// lateCloser accepts connections that stay open until the test ends. So a client sees the end of one only if the
// server half-closes it.
type lateCloser struct {
	net.Listener
	t *testing.T
}

func (l lateCloser) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.t.Cleanup(func() { _ = c.Close() })
	return unclosed{c.(*net.TCPConn)}, nil
}

type unclosed struct{ *net.TCPConn }

func (unclosed) Close() error { return nil }

// servePipes serves in-memory connections until the test ends, so that synctest can fake their
// time. It returns the function that opens one.
func servePipes(t testing.TB, srv *http.Server, maxConns int) (connect func() net.Conn) {
	conns, done := make(chan net.Conn), make(chan error, 1)
	l := &pipeListener{conns: conns, closed: make(chan struct{})}
	go func() { done <- ServeWithin(srv, l, Capacity{Conns: maxConns, Files: limits.MaxFiles()}) }()
	t.Cleanup(func() {
		if err := errors.Join(srv.Close(), <-done); err != nil {
			t.Error(err)
		}
	})
	return func() net.Conn {
		client, server := net.Pipe()
		_ = client.SetDeadline(time.Now().Add(testTimeout)) // fails only if closed
		t.Cleanup(func() { _ = client.Close() })
		conns <- server
		return client
	}
}

func dial(t testing.TB, addr string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// exchange sends a request, and reads the whole of its answer.
func exchange(c net.Conn, request string) (*http.Response, error) {
	if _, err := io.WriteString(c, request); err != nil {
		return nil, err
	}
	return readResponse(c)
}

func readResponse(c net.Conn) (*http.Response, error) {
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return nil, err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return resp, err
}

const getA = "GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n"

func TestIdleConnectionsLockNobodyOut(t *testing.T) {
	const room = 8
	addr := serve(t, newTestRouter(t, clustertest.NewStore(t), Limits{}), room, nil)
	for i := range 3 * room {
		c := dial(t, addr)
		if i%2 == 0 { // the others never say anything
			if _, err := exchange(c, getA); err != nil {
				t.Fatalf("connection %d: %v", i, err)
			}
		}
	}
	if _, err := exchange(dial(t, addr), getA); err != nil {
		t.Fatalf("one more connection: %v", err)
	}
}

func TestOldestIdleConnectionMakesRoom(t *testing.T) {
	l := limitedTo(&pipeListener{closed: make(chan struct{})}, 3)
	add := func(idleSince int64) *conn {
		c := &conn{Conn: newPipe(nil), of: l, sender: l.clients.Connect("")}
		c.idleSince.Store(idleSince)
		if l.full() {
			t.Fatalf("no room for connection %d", len(l.conns))
		}
		l.conns[c] = struct{}{}
		return c
	}
	busy, young, old := add(0), add(2), add(1)
	if !l.full() {
		t.Fatal("room for one more than there may be")
	}
	for _, next := range []*conn{old, young} {
		if !l.evict() {
			t.Fatal("nobody made room")
		}
		if _, there := l.conns[next]; there {
			t.Errorf("the connection idle since %d is still there", next.idleSince.Load())
		}
	}
	if l.evict() {
		t.Error("a busy connection was closed")
	}
	if err := busy.Close(); err != nil || len(l.conns) != 0 {
		t.Errorf("%d connections open (%v), want none", len(l.conns), err)
	}
}

// While all connections have requests under way, newcomers wait, and nobody is cut off.
func TestBusyConnectionsStay(t *testing.T) {
	const room = 4
	gate := make(chan struct{})
	store := clustertest.NewStore(t)
	router := newTestRouter(t, store, Limits{})
	arrived := make(chan struct{}, room)
	blocking := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		<-gate
		router.ServeHTTP(w, r)
	})
	addr := serve(t, blocking, room, nil)
	answers := make(chan error, room+1)
	request := func(c net.Conn) {
		_, err := exchange(c, getA)
		answers <- err
	}
	for range room {
		go request(dial(t, addr))
	}
	for range room {
		<-arrived
	}
	go request(dial(t, addr))
	close(gate)
	<-arrived
	for range room + 1 {
		if err := <-answers; err != nil {
			t.Error(err)
		}
	}
}

// starved is a listener for which there are no descriptors left at first.
type starved struct {
	net.Listener
	failures atomic.Int32 // still to come
}

func (l *starved) Accept() (net.Conn, error) {
	if l.failures.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Net: "tcp",
			Err: os.NewSyscallError("accept4", syscall.EMFILE)}
	}
	return l.Listener.Accept()
}

// Where descriptors run out, an idle connection gives up its own, and the server goes on accepting.
func TestOutOfDescriptors(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	poor := &starved{Listener: inner}
	l := newListener(poor,
		Capacity{Conns: 100, Files: 100, Limits: limitstest.Expect(t, "http_connections")})
	srv := NewServer(newTestRouter(t, clustertest.NewStore(t), Limits{}), quiet())
	done := make(chan error, 1)
	go func() { done <- srv.Serve(l) }()
	idle := dial(t, inner.Addr().String())
	if _, err := exchange(idle, getA); err != nil {
		t.Fatal(err)
	}
	// The answer comes a moment before the connection is idle.
	for deadline := time.Now().Add(testTimeout); l.nextToEvict() == nil; {
		if time.Now().After(deadline) {
			t.Fatal("the connection does not become idle")
		}
		runtime.Gosched()
	}
	poor.failures.Store(1)
	for i := range 2 { // the first may be taken by the Accept that was under way already
		if _, err := exchange(dial(t, inner.Addr().String()), getA); err != nil {
			t.Fatalf("connection %d after descriptors ran out: %v", i, err)
		}
	}
	if _, err := readResponse(idle); err == nil {
		t.Error("the idle connection is still there")
	}
	if err := srv.Close(); err != nil {
		t.Error(err)
	}
	if err := <-done; err != http.ErrServerClosed {
		t.Errorf("Serve = %v, want %v", err, http.ErrServerClosed)
	}
}

func TestSlowHeadersAreCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connect := servePipes(t, NewServer(newTestRouter(t, clustertest.NewStore(t), Limits{}), quiet()), 100)
		began := time.Now()
		var wg sync.WaitGroup
		for range 20 {
			c := connect()
			wg.Go(func() {
				_, err := exchange(c, "GET /kv/a HTTP/1.1\r\nHost: ")
				if took := time.Since(began); err == nil || took >= testTimeout {
					t.Errorf("half of the headers: %v after %v, want to be cut off", err, took)
				}
			})
		}
		if _, err := exchange(connect(), getA); err != nil || time.Since(began) >= headerTimeout {
			t.Errorf("a good request meanwhile: %v after %v", err, time.Since(began))
		}
		wg.Wait()
	})
}

// Half of the writers go away in the middle of their values. None of theirs may be stored.
func TestAbortedWritesStoreNothing(t *testing.T) {
	tier.CI(t)
	store := clustertest.NewStore(t)
	addr := serve(t, newTestRouter(t, store, Limits{}), 1000, nil)
	const writers = 200
	writes := countWrites(store)
	value := strings.Repeat("v", 4<<10)
	var wg sync.WaitGroup
	for i := range writers {
		wg.Go(func() {
			c := dial(t, addr)
			// Each has its own key, since writes that meet may end with an unknown outcome.
			put := fmt.Sprintf("PUT /kv/%d HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", i, len(value))
			if i%2 == 0 {
				_, _ = io.WriteString(c, put+value[:1000])
				_ = c.Close()
				return
			}
			if resp, err := exchange(c, put+value); err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("PUT = %v, %v", resp, err)
			}
		})
	}
	wg.Wait()
	if got := writes.Load(); got != writers/2 {
		t.Errorf("%d writes, want %d", got, writers/2)
	}
	for i := range writers {
		if r := store.Held(fmt.Sprint(i)); r.Exists() != (i%2 == 1) || (r.Exists() && string(r.Value) != value) {
			t.Errorf("writer %d has stored %d bytes of %d", i, len(r.Value), len(value))
		}
	}
}

// A refusal for which no body is left unread keeps the connection.
func TestErrorsKeepTheConnection(t *testing.T) {
	addr := serve(t, newTestRouter(t, clustertest.NewStore(t), Limits{}), 10, nil)
	c := dial(t, addr)
	for _, path := range []string{"/kv/a", "/kv/..", "/nothing"} {
		resp, err := exchange(c, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
		if err != nil || resp.StatusCode < 400 || resp.Close {
			t.Fatalf("GET %s = %v, %v, want an error on a connection that stays", path, resp, err)
		}
	}
}

// deadlines is an answer on a connection that takes down its deadlines.
type deadlines struct {
	*httptest.ResponseRecorder
	read, write time.Time
}

func (d *deadlines) SetReadDeadline(t time.Time) error  { d.read = t; return nil }
func (d *deadlines) SetWriteDeadline(t time.Time) error { d.write = t; return nil }

// Large values have as long as they need at the slowest rate, and no longer.
func TestTimeForLargeValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 4 << 20
		value := strings.Repeat("v", size)
		h := newTestRouter(t, clustertest.NewStore(t), Limits{MaxValue: size})
		put := &deadlines{ResponseRecorder: httptest.NewRecorder()}
		r := httptest.NewRequest("PUT", "/kv/a", strings.NewReader(value))
		h.ServeHTTP(put, r)
		if put.Code != 200 || !put.read.IsZero() {
			t.Errorf("PUT = %d with the deadline %v, want none for what is read next",
				put.Code, put.read)
		}
		at := bodyGrace + size/bodyRate*time.Second
		get := &deadlines{ResponseRecorder: httptest.NewRecorder()}
		h.ServeHTTP(get, httptest.NewRequest("GET", "/kv/a", nil))
		if get.Code != 200 || time.Until(get.write).Truncate(time.Second) != at {
			t.Errorf("GET = %d with the deadline %v, want %v from now", get.Code, get.write, at)
		}
	})
}

// A stream has no end that is known. So each of its pieces has a time of its own.
func TestTimeForStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stream := &deadlines{ResponseRecorder: httptest.NewRecorder()}
		h := newTestRouter(t, clustertest.NewStore(t), Limits{})
		h.Open.Get("/stream", func(w http.ResponseWriter, _ *http.Request) error {
			for i := range 3 {
				_, err := io.WriteString(w, "piece")
				if left := time.Until(stream.write); (i > 0 && left < streamTime) || err != nil {
					t.Errorf("piece %d has %v left (%v), want %v", i, left, err, streamTime)
				}
				time.Sleep(time.Hour)
			}
			return nil
		})
		h.ServeHTTP(stream, httptest.NewRequest("GET", "/stream", nil))
	})
}

// A client may be slow as long as it keeps sending, and there is memory for others.
func TestSlowBodies(t *testing.T) {
	const second = time.Second
	for name, tt := range map[string]struct {
		send   int
		every  time.Duration
		stop   int // after so many bytes
		others int // bytes of memory that others need
		code   int
		within time.Duration
	}{
		"500 KB at 20 KB/s":          {20_000, second, 500_000, 0, 200, 25 * second},
		"500 KB in bursts":           {60_000, 10 * second, 500_000, 0, 200, 90 * second},
		"silence after half of it":   {20_000, second, 250_000, 0, 408, 30 * second},
		"a byte a second":            {1, second, 500_000, 0, 408, 16 * second},
		"slow while memory is short": {20_000, second, 500_000, 800_000, 408, 10 * second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newTestRouter(t, clustertest.NewStore(t), Limits{MaxInflight: 1_500_000})
				if full := h.Values().Take(tt.others); full != nil {
					t.Fatal(full)
				}
				client, inner := net.Pipe()
				conns := make(chan net.Conn, 1)
				conns <- inner
				srv := NewServer(h, quiet())
				done := make(chan error, 1)
				go func() {
					done <- srv.Serve(&pipeListener{conns: conns, closed: make(chan struct{})})
				}()
				began := time.Now()
				go func() {
					_, err := io.WriteString(client,
						"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 500000\r\n\r\n")
					for sent := 0; sent < tt.stop && err == nil; sent += tt.send {
						time.Sleep(tt.every)
						_, err = client.Write(make([]byte, min(tt.send, 500_000-sent)))
					}
				}()
				resp, err := readResponse(client)
				if took := time.Since(began); err != nil || resp.StatusCode != tt.code ||
					took > tt.within {
					t.Errorf("PUT = %v, %v after %v, want %d within %v",
						resp, err, took, tt.code, tt.within)
				}
				_ = client.Close()
				if err := srv.Close(); err != nil {
					t.Error(err)
				}
				<-done
				time.Sleep(2 * time.Second) // net/http lingers on the connection
			})
		})
	}
}

// closesOf reports each connection that the server is done with.
func closesOf(s *http.Server) <-chan struct{} {
	closed, note := make(chan struct{}, 8), s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		note(c, state)
		if state == http.StateClosed {
			closed <- struct{}{}
		}
	}
	return closed
}

// Some clients read nothing before they have sent all, far more than the buffers in between hold.
func TestRefusalsReachClientsThatSendAllFirst(t *testing.T) {
	tier.CI(t)
	var closed <-chan struct{}
	addr := serve(t, newTestRouter(t, clustertest.NewStore(t), Limits{}), 8, func(s *http.Server) { closed = closesOf(s) })
	const size = 8 << 20
	for _, head := range []string{
		"PUT /kv/a HTTP/1.1\r\n", "PUT /kv/a HTTP/1.1\r\nConnection: close\r\n",
		"PUT /kv/.. HTTP/1.1\r\nConnection: close\r\n", "PUT /kv/%zz HTTP/1.1\r\n",
		"PUT /kv/a HTTP/1.1\r\nTransfer-Encoding: gzip\r\n",
		"PUT /kv/a HTTP/1.1\r\nExpect: nothing\r\n", "PUT /kv/a HTTP/1.1\r\nExpect: 100-continue\r\n",
		"POST /kv/a HTTP/1.0\r\n", "DELETE /kv/a HTTP/1.1\r\n",
	} {
		c := dial(t, addr)
		body := strings.NewReader(strings.Repeat("v", size))
		start := fmt.Sprintf("%sHost: x\r\nContent-Length: %d\r\n\r\n", head, size)
		if _, err := io.Copy(c, io.MultiReader(strings.NewReader(start), body)); err != nil {
			t.Errorf("%.30q: %v with %d bytes left to send", head, err, body.Len())
		}
		resp, err := readResponse(c)
		if err != nil || resp.StatusCode < 400 {
			t.Errorf("%.30q = %v, %v, want it refused", head, resp, err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		<-closed
	}
}

// Whoever doesn't send the body, and reads until the connection ends, isn't left waiting.
func TestRefusalsEndTheConnection(t *testing.T) {
	tier.CI(t)
	srv := NewServer(newTestRouter(t, clustertest.NewStore(t), Limits{}), quiet())
	closed := closesOf(srv)
	addr := serveOn(t, srv, func(l net.Listener) net.Listener { return limitedTo(lateCloser{l, t}, 8) })
	for _, head := range []string{"PUT /kv/.. HTTP/1.1\r\nExpect: 100-continue\r\n",
		"PUT /kv/a?cas=1 HTTP/1.1\r\n", "POST /kv/a HTTP/1.1\r\n", "DELETE /kv/a HTTP/1.1\r\n"} {
		c := dial(t, addr)
		if _, err := io.WriteString(c, head+"Host: x\r\nContent-Length: 5\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		all, err := io.ReadAll(c)
		if err != nil || !strings.Contains(string(all), "\r\nConnection: close\r\n") ||
			!strings.HasSuffix(string(all), "}") || strings.Contains(string(all), "chunked") {
			t.Errorf("%.40q = %q, %v, want a whole answer and its end", head, all, err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		<-closed
	}
}

// limitedTo returns l with at most maxConns connections at once, not counting those in blocking queries.
func limitedTo(l net.Listener, maxConns int) *listener {
	return newListener(l, Capacity{Conns: maxConns, Files: limits.MaxFiles()})
}
