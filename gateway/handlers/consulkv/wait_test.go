package consulkv

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/readers"
	"ringkv/hashring/base/limits"
	"ringkv/integration/harness/clustertest"
)

// A pipeListener accepts connections that have no socket, so that their time can be fake.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Close() error   { close(l.closed); return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// A pipeClient talks to a server with all the deadlines that a gateway has.
type pipeClient struct {
	t *testing.T
	http.Client
}

func newPipeClient(t *testing.T, h http.Handler) *pipeClient {
	l := pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	server := httpapi.NewServer(h, slog.New(slog.DiscardHandler))
	go func() { _ = httpapi.ServeWithin(server, l, httpapi.Capacity{Conns: 100, Files: limits.MaxFiles()}) }() // ends with the bubble
	dial := func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		l.conns <- there
		return here, nil
	}
	transport := &http.Transport{DialContext: dial}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil { // unlike Close, it waits for the handlers
			t.Error(err)
		}
	})
	return &pipeClient{t, http.Client{Transport: transport}}
}

// An answer is what a request got, and when.
type answer struct {
	status int
	index  string
	body   string
	took   time.Duration
}

func (c *pipeClient) do(method, path, body string) answer {
	c.t.Helper()
	began := time.Now()
	req, err := http.NewRequest(method, "http://x/v1/kv/"+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	resp, err := c.Do(req)
	if err != nil {
		c.t.Fatalf("%s %s: %v", method, path, err)
	}
	text, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close() // it has been read to its end
	if err != nil {
		c.t.Fatalf("%s %s: %v", method, path, err)
	}
	return answer{resp.StatusCode, resp.Header.Get("X-Consul-Index"), string(text),
		time.Since(began)}
}

// inBubble runs test in fake time, with a client of a gateway.
func inBubble(t *testing.T, test func(t *testing.T, c *pipeClient)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, newPipeClient(t, newRouter(t, clustertest.NewStore(t), Options{})))
	})
}

// Nothing changes: the answer comes when the time is up, with what the client knows already. It
// isn't cut off by the server's deadlines, which begin with the request.
func TestAWaitEndsWithItsTime(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		c.do("PUT", "a", "1")
		for _, path := range []string{"a?", "a?recurse&", "a?keys&", "none?", "none?recurse&"} {
			before := c.do("GET", path, "")
			if path == "none?recurse&" { // its first index is tested in emptylist_test.go
				before.index = strconv.FormatUint(stillEmpty, 10)
			}
			for wait, least := range map[string]time.Duration{"&wait=1s": time.Second,
				"": 5 * time.Minute, "&wait=-1s": 5 * time.Minute, "&wait=1h": 10 * time.Minute} {
				got := c.do("GET", path+"index="+before.index+wait, "")
				if got.took < least || got.took > least+least/16 {
					t.Errorf("%s%s took %v, want %v, or a sixteenth more",
						path, wait, got.took, least)
				}
				got.took = before.took
				if got != before {
					t.Errorf("%s%s = %+v, want %+v as before", path, wait, got, before)
				}
			}
		}
	})
}

// An odd index of ringkv says that the client knows of no value. One of Consul says no such thing.
func TestAClientWithAnIndexOfConsulHearsOfADeletion(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		c.do("PUT", "x/a", "1")
		c.do("DELETE", "x/a", "")
		for _, path := range []string{"x/a?", "x/?recurse&", "x/?keys&"} {
			for _, index := range []string{"3", "812", "813", "4294967295"} {
				got := c.do("GET", path+"index="+index, "")
				if got.status != http.StatusNotFound || got.took != 0 || got.index == index {
					t.Errorf("%sindex=%s = %+v, want 404 at once, with another index", path, index, got)
				}
				if next := c.do("GET", path+"wait=1s&index="+got.index, ""); next.took < time.Second {
					t.Errorf("%sindex=%s = %+v, want it to wait", path, got.index, next)
				}
			}
		}
	})
}

// Consul keeps these waiting. Here they could miss a change that way, so they poll, but not in a busy loop.
func TestAnIndexOfAnotherKeyIsAnsweredAfterAPause(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		c.do("PUT", "x/a", "1")
		time.Sleep(time.Second)
		c.do("PUT", "x/b", "2")
		highest := c.do("GET", "x/b", "").index
		for _, path := range []string{"x/?recurse&", "x/?keys&", "x/?keys&separator=/&", "x/a?"} {
			want := c.do("GET", path, "")
			if got := c.do("GET", path+"wait=3s&index="+highest, ""); got.took != consulapi.ForeignPause ||
				got.body != want.body || got.index != want.index {
				t.Errorf("%s = %+v, want %+v after %v", path, got, want, consulapi.ForeignPause)
			}
			if got := c.do("GET", path+"wait=100ms&index="+highest, ""); got.took > 110*time.Millisecond {
				t.Errorf("%s takes %v, which is longer than its wait", path, got.took)
			}
		}
	})
}

func TestAClientThatAddsOneToItsIndexDoesNotSpin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		c.do("PUT", "x/a", "1")
		for _, path := range []string{"x/?recurse&", "x/?keys&", "x/a?", "missing?"} {
			got, began := c.do("GET", path, ""), time.Now()
			for range 10 {
				index, _ := strconv.ParseUint(got.index, 10, 64)
				got = c.do("GET", path+"wait=3s&index="+strconv.FormatUint(index+1, 10), "")
			}
			if took := time.Since(began); took < 9*consulapi.ForeignPause {
				t.Errorf("ten requests for %s took %v", path, took)
			}
		}
	})
}

// No single one of these requests can be told from that of a client which has missed a change.
func TestNoIndexMakesABusyLoop(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		indexOf := func(got answer) uint64 {
			index, _ := strconv.ParseUint(got.index, 10, 64)
			return index
		}
		for _, key := range []string{"x/a", "x/sub/b", "gone/a"} {
			c.do("PUT", key, "1")
		}
		folder, sibling := indexOf(c.do("GET", "x/?recurse", "")), indexOf(c.do("GET", "x/a", ""))
		deleted, emptied := indexOf(c.do("GET", "gone/a", "")), indexOf(c.do("GET", "gone/?keys", ""))
		c.do("DELETE", "gone/a", "")
		for _, tt := range []struct {
			path    string
			index   uint64
			addsOne bool
		}{
			{"x/a?", 99_999_999, false}, {"x/?recurse&", 99_999_999, false}, {"missing?", 99_999_999, false},
			{"x/sub/?recurse&", folder, false}, {"x/missing?", sibling, false},
			{"gone/a?", deleted, true}, {"gone/?keys&", emptied, true},
		} {
			want, requests := c.do("GET", tt.path, ""), 0
			for began := time.Now(); time.Since(began) < 10*time.Second && requests < 100; requests++ {
				time.Sleep(5 * time.Millisecond) // the round trip, in fake time
				got := c.do("GET", tt.path+"wait=3s&index="+strconv.FormatUint(tt.index, 10), "")
				if got.body != want.body || got.took > consulapi.ForeignPause {
					t.Fatalf("%s = %+v, want %+v within the pause", tt.path, got, want)
				} else if tt.addsOne {
					tt.index = indexOf(got) + 1
				}
			}
			if requests > 20 {
				t.Errorf("%+v: %d requests in ten seconds or less", tt, requests)
			}
		}
	})
}

func TestABusyLoopDelaysNoOtherClientOfItsMachine(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		c.do("PUT", "x/a", "0")
		for range 15 {
			time.Sleep(5 * time.Millisecond)
			c.do("GET", "x/a?index=812", "")
		}
		c.do("PUT", "x/a", "1")
		index := c.do("GET", "x/a", "").index
		const changeAfter = 100 * time.Millisecond // a watcher reads a key every 50 ms at most
		var writer sync.WaitGroup
		writer.Go(func() {
			time.Sleep(changeAfter)
			c.do("PUT", "x/a", "2")
		})
		if got := c.do("GET", "x/a?index="+index, ""); got.took > changeAfter || got.index == index {
			t.Errorf("a client with the right index gets %+v", got)
		}
		writer.Wait()
		for i := range 100 { // these have missed that change, some of them by long
			time.Sleep(time.Duration(i/90) * maxGap)
			if got := c.do("GET", "x/a?index="+index, ""); got.took != 0 {
				t.Fatalf("one of many late clients gets %+v", got)
			}
		}
	})
}

// Each change wakes who waits for it, and gives another index.
func TestAChangeEndsAWait(t *testing.T) {
	steps := []struct{ wait, method, path, status string }{
		{"x/a", "PUT", "x/a", "200"}, // appears
		{"x/a", "PUT", "x/a", "200"},
		{"x/?recurse", "PUT", "x/a", "200"},
		{"x/?keys", "PUT", "x/a", "200"},
		{"x/?keys", "PUT", "x/b", "200"},
		{"x/?recurse", "DELETE", "x/b", "200"},
		{"x/a", "PUT", "x/a?flags=1", "200"},
		{"x/a", "DELETE", "x/a", "404"},
		{"x/?recurse", "PUT", "x/c", "200"}, // from nothing to something
		{"x/?recurse", "DELETE", "x/c", "404"},
		{"?keys", "PUT", "y", "200"},
		{"?keys&separator=/", "DELETE", "y", "200"}, // [] at the root
	}
	inBubble(t, func(t *testing.T, c *pipeClient) {
		for i, s := range steps {
			before := c.do("GET", s.wait, "")
			path := s.wait + "?"
			if strings.Contains(s.wait, "?") {
				path = s.wait + "&"
			}
			woken := make(chan answer)
			go func() { woken <- c.do("GET", path+"index="+before.index, "") }()
			time.Sleep(100 * time.Second)
			synctest.Wait()
			c.do(s.method, s.path, strings.Repeat("v", i))
			got := <-woken
			if got.took != 100*time.Second || got.index == before.index {
				t.Errorf("GET %s woke after %v with index %s, want %v and another than %s",
					s.wait, got.took, got.index, 100*time.Second, before.index)
			}
			if want := c.do("GET", s.wait, ""); got.body != want.body || got.status != want.status {
				t.Errorf("GET %s woke with %d %s, want %d %s",
					s.wait, got.status, got.body, want.status, want.body)
			}
		}
	})
}

// What changes nothing wakes nobody.
func TestTheSameValueWakesNobody(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		c.do("PUT", "x/a", "1")
		c.do("PUT", "x/lease?ttl=10m", "1")
		index := c.do("GET", "x/?recurse", "").index
		woken := make(chan answer)
		go func() { woken <- c.do("GET", "x/?recurse&wait=1m&index="+index, "") }()
		synctest.Wait()
		c.do("PUT", "x/a", "1")
		c.do("PUT", "x/a?cas=5", "2")
		c.do("PUT", "x/lease?ttl=1h", "1") // a renewal
		c.do("PUT", "y", "1")
		c.do("DELETE", "x/b", "")
		if got := <-woken; got.took < time.Minute || got.index != index {
			t.Errorf("woke after %v with index %s, want a minute and %s",
				got.took, got.index, index)
		}
	})
}

// Who waits for a key, or for its folder, is known, and whether it has the newest value.
func TestReadersAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{Readers: new(readers.Readers)}
		f := clustertest.NewStore(t)
		c := newPipeClient(t, newRouter(t, f, o))
		watcher := newWatcher(t, f, 0)
		c.do("PUT", "x/a", "1")
		var waiting sync.WaitGroup
		for _, path := range []string{"x/a?", "x/?keys&", "x/?recurse&", "x/b?"} {
			index := c.do("GET", path, "").index
			waiting.Go(func() { c.do("GET", path+"index="+index+"&wait=10s", "") })
		}
		check := func(when string, all, newest int) {
			t.Helper()
			time.Sleep(100 * time.Millisecond) // a watch pauses between two reads
			synctest.Wait()
			found, have := o.Readers.Of("x/a"), 0
			for _, r := range found {
				is, err := IsNewest(t.Context(), f, watcher, r)
				if err != nil {
					t.Error(err)
				}
				if is {
					have++
				}
			}
			if len(found) != all || have != newest {
				t.Errorf("%s: %d readers, and %d have the newest value, want %d and %d: %+v", when,
					len(found), have, all, newest, found)
			}
		}
		check("all wait", 3, 3)
		c.do("PUT", "x/a", "2")
		check("all were sent the change", 3, 3)
		c.do("PUT", "x/a", "3")
		check("nobody came back for the next one", 3, 0)
		waiting.Wait()
	})
}

// Fake time stops at the end of a test, so a handler that is still waiting then would be a deadlock.
func TestAPipeServerWaitsForAbandonedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPipeClient(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		c.Timeout = time.Millisecond
		if _, err := c.Get("http://x/"); err == nil {
			t.Error("the request was answered")
		}
	})
}
