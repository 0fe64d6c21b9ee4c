package httpapi

import (
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/clients"
	"ringkv/integration/harness/clustertest"
)

// A sharedServer serves several clients over pipes, in fake time.
type sharedServer struct {
	listener *listener
	conns    chan net.Conn
}

func newSharedServer(t *testing.T, c Capacity, h http.Handler) *sharedServer {
	s := &sharedServer{conns: make(chan net.Conn)}
	s.listener = newListener(&pipeListener{conns: s.conns, closed: make(chan struct{})}, c)
	server := NewServer(h, quiet())
	go func() { _ = server.Serve(s.listener) }() // it ends with ErrServerClosed
	t.Cleanup(func() {
		_ = server.Close() // pipes close without an error
		time.Sleep(time.Minute)
	})
	return s
}

// send sends a request over a new connection, and discards what comes back. The result is closed with the connection.
func (s *sharedServer) send(userAgent, line, body string) (closed <-chan struct{}) {
	client, server := net.Pipe()
	s.conns <- server
	request := line + " HTTP/1.1\r\nHost: x\r\nUser-Agent: " + userAgent + "\r\nContent-Length: " +
		strconv.Itoa(len(body)) + "\r\n\r\n" + body
	ended := make(chan struct{})
	go func() { _, _ = io.WriteString(client, request) }()
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, client)
	}()
	time.Sleep(time.Millisecond)
	synctest.Wait()
	return ended
}

func TestALeakOfConnectionsEvictsItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSharedServer(t, Capacity{Conns: 10, Files: 100}, http.NotFoundHandler())
		oldest := s.send("calm", "GET /", "")
		for range 30 {
			s.send("runaway", "GET /", "")
		}
		select {
		case <-oldest:
			t.Error("the other client's connection was closed")
		default:
		}
	})
}

// Idle connections fill the memory first, so blocking queries have to displace them.
func TestConnectionsAndBlockingQueriesShareTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const places, spare = 68, 5 // so many of the places are spare connections
		s := newSharedServer(t, Capacity{Conns: 10_000, Files: 100_000, Memory: (places - spare) * connBytes},
			http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _ = waits{}.serve(w, r) })) // it never fails
		expect := func(conns, waiting int) {
			t.Helper()
			s.listener.mu.Lock()
			defer s.listener.mu.Unlock()
			if len(s.listener.conns) != conns || len(s.listener.waiting) != waiting {
				t.Errorf("%d connections and %d blocking queries, want %d and %d",
					len(s.listener.conns), len(s.listener.waiting), conns, waiting)
			}
		}
		for range 2 * spareConns {
			s.send("runaway", "GET /now", "")
		}
		expect(spareConns+places-spare, 0)
		for range 2 * places {
			s.send("runaway", "GET /wait", "")
		}
		// Each query in a spare place also closes an idle connection.
		expect(spareConns-2, places-4)
		s.send("calm", "GET /wait", "")
		expect(spareConns-4, places-3)
		s.listener.clients.Watched.Add(6) // as much as three blocking queries
		s.send("calm", "GET /wait", "")
		expect(spareConns-4, places-3)
		s.listener.clients.Watched.Add(-1)
		s.send("calm", "GET /wait", "")
		expect(spareConns-6, places-2)
	})
}

func TestBlockingQueriesFollowANewMemoryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		metrics, changes := prometheus.NewRegistry(), make(chan int64)
		s := &sharedServer{conns: make(chan net.Conn)}
		var waiting atomic.Int64
		server := NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			Wait(r, func(ctx context.Context) {
				waiting.Add(1)
				<-ctx.Done()
			})
		}), quiet())
		go func() { // it ends without an error once the server is closed
			_ = ServeWithin(server, &pipeListener{conns: s.conns, closed: make(chan struct{})},
				Capacity{Conns: 1000, Files: 1000, Limits: limits.New(metrics), Memory: 4 * connBytes, MemoryChanges: changes})
		}()
		defer time.Sleep(time.Minute)
		defer func() { _ = server.Close() }() // pipes close without an error
		expect := func(queries int64, limit int) {
			t.Helper()
			for i := range 12 {
				s.send(strconv.Itoa(i), "GET /wait", "")
			}
			families, err := metrics.Gather()
			if err != nil {
				t.Fatal(err)
			}
			inMetric := families[0].Metric[1].GetGauge().GetValue() // ringkv_limit of waiting_clients
			if waiting.Load() != queries || inMetric != float64(limit) {
				t.Errorf("%d queries wait, and the limit is %v, want %d and %d", waiting.Load(), inMetric, queries, limit)
			}
		}
		expect(4, 4)
		changes <- 10 * connBytes
		expect(10, 10)
		changes <- 2 * connBytes
		expect(10, 2)
	})
}

func TestPausedQueriesKeepNoRequestOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var served atomic.Bool
		router := NewRouter(prometheus.NewRegistry(), quiet())
		router.Get("/wait", waits{}.serve)
		router.Get("/now", func(http.ResponseWriter, *http.Request) error {
			served.Store(true)
			return nil
		})
		s, began := newSharedServer(t, Capacity{Conns: 20, Files: 100, Memory: 1}, router), time.Now()
		for range 40 {
			s.send("fleet", "GET /wait", "")
		}
		s.send("fleet", "GET /now", "")
		if took := time.Since(began); !served.Load() || took >= turnAwayPause {
			t.Errorf("after %v, the client's other request is served: %v", took, served.Load())
		}
	})
}

func TestUnusedWatchesGetTheMemoryThatIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const places, spare = 120, 10
		s := newSharedServer(t, Capacity{Conns: 10_000, Files: 100_000, Memory: places * connBytes}, http.NotFoundHandler())
		var kept atomic.Int64
		s.listener.clients.OnTrimUnusedWatches(func(keep int) { kept.Store(int64(keep)) })
		for free := int64(spare + places - 1); free >= 0; free-- {
			s.send("fleet", "GET /", "")
			if want := max(free*connBytes/watchedBytes, minUnusedWatches); kept.Load() != want {
				t.Fatalf("with room for %d connections, %d watches are kept, want %d", free, kept.Load(), want)
			}
		}
	})
}

func TestTheLargeWritesOfOneClientTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writing atomic.Int64
		store := clustertest.NewStore(t)
		store.Before(func(clustertest.Op, string) error {
			writing.Add(1)
			time.Sleep(time.Second)
			return nil
		})
		s := newSharedServer(t, Capacity{Conns: 100, Files: 100},
			newTestRouter(t, store, Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20}))
		expect := func(what string, want int64) {
			t.Helper()
			if got := writing.Load(); got != want {
				t.Errorf("%s: %d writes have begun, want %d", what, got, want)
			}
		}
		value := strings.Repeat("v", 1<<20)
		for i := range 6 {
			s.send("runaway", "PUT /kv/"+strconv.Itoa(i), value)
		}
		expect("6 MiB of one client", 4)
		s.send("runaway", "PUT /kv/small", "value")
		expect("its small value", 5)
		s.send("calm", "PUT /kv/other", value)
		expect("another client's large value", 6)
		time.Sleep(time.Second)
		expect("when the first ones have ended", 8)
	})
}

func TestOnlyListsOfALargeFolderTakeTurns(t *testing.T) {
	for names, want := range map[int]time.Duration{largeListNames - 1: 2 * time.Second, largeListNames: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			v, began := &Values{lists: newListQueues(nil)}, time.Now()
			ctx := clients.With(t.Context(), new(clients.Table).Connect("10.0.0.1"))
			var lists sync.WaitGroup
			for range 40 {
				lists.Go(func() {
					if err := v.ReadList(ctx, "a/", func() (int, int, error) {
						time.Sleep(time.Second)
						return names, 0, nil
					}); err != nil {
						t.Error(err)
					}
				})
			}
			lists.Wait()
			if took := time.Since(began); took != want {
				t.Errorf("40 lists of %d names, of a second each, take %v, want %v", names, took, want)
			}
		})
	}
}
