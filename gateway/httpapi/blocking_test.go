package httpapi

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/limitstest"
)

// waits answers when change is closed: with "changed", else "time up". /now answers at once.
type waits struct{ change <-chan struct{} }

func (h waits) serve(w http.ResponseWriter, r *http.Request) error {
	answer := "time up"
	if r.URL.Path != "/now" {
		Wait(r, func(ctx context.Context) {
			select {
			case <-h.change:
				answer = "changed"
			case <-ctx.Done():
			}
		})
	}
	Text(w, http.StatusOK, answer)
	return nil
}

// A waitingTest is a server in fake time, on connections in memory.
type waitingTest struct {
	t        *testing.T
	listener *listener
	server   *http.Server
	conns    chan net.Conn
	change   chan struct{}
}

// inFakeTime runs f with a server that takes maxConns connections, and maxWaiting that wait.
// The test has to reach the named limits.
func inFakeTime(t *testing.T, maxConns, maxWaiting int, f func(*waitingTest), reached ...string) {
	synctest.Test(t, func(t *testing.T) {
		w := &waitingTest{t: t, conns: make(chan net.Conn), change: make(chan struct{})}
		pipes := &pipeListener{conns: w.conns, closed: make(chan struct{})}
		w.listener = newListener(pipes,
			Capacity{Conns: maxConns, Files: limits.MaxFiles(), Limits: limitstest.Expect(t, reached...)})
		w.listener.maxWaiting = maxWaiting
		router := NewRouter(prometheus.NewRegistry(), quiet())
		router.Get("/", waits{w.change}.serve)
		w.server = NewServer(router, quiet())
		done := make(chan error, 1)
		go func() { done <- w.server.Serve(w.listener) }()
		f(w)
		if err := w.server.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := <-done; err != http.ErrServerClosed {
			t.Errorf("Serve = %v, want %v", err, http.ErrServerClosed)
		}
	})
}

// ask sends a request over a new connection. The answer's body comes later, empty if there is none.
func (w *waitingTest) request(path string) (client net.Conn, body <-chan string) {
	client, server := net.Pipe()
	answer := make(chan string, 1)
	go func() {
		defer close(answer)
		w.conns <- server
		_, err := io.WriteString(client, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
		if err != nil {
			return
		}
		resp, err := http.ReadResponse(bufio.NewReader(client), nil)
		if err != nil {
			return
		}
		if text, err := io.ReadAll(resp.Body); err == nil {
			answer <- string(text)
		}
	}()
	synctest.Wait()
	return client, answer
}

func (w *waitingTest) want(what string, answer <-chan string, want string) {
	w.t.Helper()
	synctest.Wait()
	select {
	case got := <-answer:
		if got != want {
			w.t.Errorf("%s gets %q, want %q", what, got, want)
		}
	default:
		if want != "" {
			w.t.Errorf("%s gets no answer, want %q", what, want)
		}
	}
}

func TestWaitingClientsLeaveRoomForOthers(t *testing.T) {
	const room, most = 2, 5
	inFakeTime(t, room, most, func(w *waitingTest) {
		var waiting []<-chan string
		for range most {
			_, answer := w.request("/wait")
			waiting = append(waiting, answer)
		}
		for range 2 * room {
			_, now := w.request("/now")
			w.want("a client that doesn't wait", now, "time up")
		}
		_, tooMany := w.request("/wait")
		w.want("one more than may wait, before its pause ends", tooMany, "")
		time.Sleep(turnAwayPause)
		w.want("one more than may wait", tooMany, "time up")
		close(w.change)
		for _, answer := range waiting {
			w.want("a waiting client", answer, "changed")
		}
		// More than room are idle now. One of them makes room for each newcomer, the others stay.
		before := len(w.listener.conns)
		_, now := w.request("/now")
		w.want("a newcomer", now, "time up")
		if after := len(w.listener.conns); before <= room || after != before {
			t.Errorf("%d connections after a newcomer, %d before, want the same, above %d",
				after, before, room)
		}
	}, "http_connections", "waiting_clients")
}

func TestQueriesWithoutRoomToPauseKeepOnlyTheirSockets(t *testing.T) {
	inFakeTime(t, 2, 0, func(w *waitingTest) {
		_, paused := w.request("/wait")
		var dismissed []<-chan string
		for range spareConns {
			_, answer := w.request("/wait")
			dismissed = append(dismissed, answer)
		}
		refusal := string(errManyWaiting.body())
		_, last := w.request("/wait")
		w.want("a query beyond the limit of sockets", last, refusal)
		time.Sleep(turnAwayPause - 1)
		w.want("a dismissed query, before its pause ends", dismissed[0], "")
		time.Sleep(time.Nanosecond)
		w.want("the paused query", paused, "time up")
		for _, answer := range dismissed {
			w.want("a dismissed query", answer, refusal)
		}
		if n := w.listener.paused.Load() + w.listener.dismissed.Load(); n != 0 {
			t.Errorf("%d queries still count", n)
		}
	}, "waiting_clients")
}

func TestAPausedQueryCanBeEvicted(t *testing.T) {
	inFakeTime(t, 2, 0, func(w *waitingTest) {
		w.request("/wait")
		evicted := w.listener.evict()
		synctest.Wait()
		if paused := w.listener.paused.Load(); !evicted || paused != 0 {
			t.Errorf("evict = %v, and %d queries still pause", evicted, paused)
		}
	}, "waiting_clients")
}

// The server's deadlines are for those that are slow, and not for those that wait.
func TestWaitingOutlastsDeadlines(t *testing.T) {
	inFakeTime(t, 1, 1, func(w *waitingTest) {
		_, answer := w.request("/wait")
		time.Sleep(10 * max(readTimeout, writeTimeout))
		w.want("a client whose time isn't up", answer, "")
		close(w.change)
		w.want("a client that waited for long", answer, "changed")
	})
}

func TestWaitingEndsWithTheServer(t *testing.T) {
	inFakeTime(t, 1, 1, func(w *waitingTest) {
		_, answer := w.request("/wait")
		if err := w.server.Shutdown(w.t.Context()); err != nil {
			t.Error(err)
		}
		w.want("a waiting client", answer, "time up")
	})
}

func TestWaitingEndsWithTheClient(t *testing.T) {
	inFakeTime(t, 1, 1, func(w *waitingTest) {
		client, _ := w.request("/wait")
		if err := client.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(hangupDelay)
		synctest.Wait()
		if n := len(w.listener.waiting) + len(w.listener.conns); n != 0 {
			t.Errorf("%d connections are left", n)
		}
	})
}
