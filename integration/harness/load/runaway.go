package load

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/hashring/base/poll"
)

// RunawayAgent is the user agent of each Runaway. That is all that tells it from the bystanders.
const RunawayAgent = "runaway/1.0"

// RunawayCache is the gateway's setting with which one of the runaways' folders is cached, and the other one isn't.
const RunawayCache = "RINGKV_FOLDER_CACHE=8MiB"

// A Runaway is a buggy client, which sends the same kind of request on many connections.
type Runaway struct {
	Name        string
	connections int
	habit       habit
	store       map[string]string  // what has to be there before it begins
	request     func(i int) string // the start of connection i's request, without the last headers
	body        string
	inIndex     string // a path whose index is appended to the request's query; may be empty
}

// A habit is what a Runaway does once it has sent a request.
type habit int

const (
	repeats habit = iota // it reads the response, and sends the request again
	leaks                // it neither reads nor closes the connection
	stalls               // as leaks, but it connects again if the gateway has given up on it
)

// stallTime is how long a Runaway that stalls keeps each connection.
const stallTime = time.Minute

// connectBatch is how many connections a Runaway opens before it waits for the gateway to accept one. So a busy machine
// slows it down, and doesn't fill the kernel's backlog.
const connectBatch = 50

// A Scale says how large the runaways are.
type Scale struct {
	Busy   int // connections of one that repeats small requests
	Leaked int // connections of one that leaks them
	Keys   int // keys of a folder that is listed
}

// Runaways returns the ways in which a client may run wild at a gateway.
func Runaways(s Scale) []Runaway {
	const megabyte = 1_000_000
	fixed := func(request string) func(int) string { return func(int) string { return request } }
	numbered := func(format string) func(int) string { return func(i int) string { return fmt.Sprintf(format, i) } }
	length := func(n int) string { return fmt.Sprintf("\r\nContent-Length: %d", n) }
	one := map[string]string{"wild/key": "value"}
	// Ten of these leave too little of the default -max-inflight for a bystander's large write.
	large := map[string]string{"wild/large": strings.Repeat("v", 6_705_000)}
	cached := NumberedKeys("wild/cached/", s.Keys, "value")
	uncached := NumberedKeys("wild/uncached/", s.Keys, strings.Repeat("v", 6*megabyte/s.Keys))
	return []Runaway{
		{Name: "forgets its index", connections: 8, store: one, request: fixed("GET /v1/kv/wild/key?index=0&wait=5m")},
		{Name: "small writes", connections: s.Busy, request: numbered("PUT /kv/wild/small/%d" + length(5)), body: "value"},
		{Name: "cached lists", connections: s.Busy, store: cached, request: fixed("GET /v1/kv/wild/cached/?recurse")},
		{Name: "uncached lists", connections: s.Busy, store: uncached, request: fixed("GET /v1/kv/wild/uncached/?recurse")},
		{Name: "pages of lists", connections: s.Busy, store: uncached, request: fixed("GET /list/wild/uncached/?values")},
		{Name: "large writes", connections: s.Busy * 2 / 5, request: numbered("PUT /kv/wild/big/%d" + length(megabyte)),
			body: strings.Repeat("v", megabyte)},
		{Name: "leaks idle connections", connections: s.Leaked, habit: leaks, store: one, request: fixed("GET /kv/wild/key")},
		{Name: "leaks blocking queries", connections: s.Leaked, habit: leaks, inIndex: "/v1/kv/wild/none",
			request: numbered("GET /v1/kv/wild/none/%d?wait=10m")},
		{Name: "leaks streams", connections: s.Leaked, habit: leaks, request: fixed("GET /watch/wild/none/")},
		{Name: "stalls in small bodies", connections: s.Leaked, habit: stalls, request: fixed("PUT /kv/wild/x" + length(9))},
		{Name: "stalls in bodies of 60 kB", connections: 1200, habit: stalls,
			request: fixed("PUT /kv/wild/x" + length(60_000))},
		{Name: "stalls in chunked bodies", connections: 200, habit: stalls,
			request: fixed("PUT /v1/kv/wild/x\r\nTransfer-Encoding: chunked"),
			body:    "100000\r\n" + strings.Repeat("v", 400_000)},
		{Name: "stalls in POST bodies", connections: 200, habit: stalls, request: fixed("POST /import" + length(1<<20))},
		{Name: "doesn't read large values", connections: 20, habit: stalls, store: large,
			request: fixed("GET /kv/wild/large")},
		{Name: "doesn't read exports", connections: 20, habit: stalls, store: uncached,
			request: fixed("GET /export?prefix=wild/uncached/")},
	}
}

// Watchers returns a fleet behind one address, whose n machines each wait for their own key again and again.
func Watchers(n int, wait time.Duration) Runaway {
	return Runaway{Name: "watchers", connections: n,
		request: func(i int) string { return fmt.Sprintf("GET /v1/kv/fleet/%d?index=1&wait=%v", i, wait) }}
}

// A Rampage is a Runaway at work.
type Rampage struct {
	Served, Refused atomic.Int64 // responses that it has read

	stop    context.CancelFunc
	running sync.WaitGroup
	started atomic.Int64 // connections that have sent a request, or have failed to
	of      Runaway
}

// Prepare stores the keys that r reads.
func (r Runaway) Prepare(t testing.TB, c *Client, addr string) {
	t.Helper()
	var lines strings.Builder
	flush := func() {
		body := lines.String()
		Eventually(t, waitLimit, "the runaway's keys are stored", func() error {
			if reply := c.Do(t.Context(), "POST", addr, "/import", &body); reply.Status != http.StatusOK {
				return fmt.Errorf("POST /import: %v", reply)
			}
			return nil
		})
		lines.Reset()
	}
	for key, value := range r.store {
		if lines.Len() > 100_000 {
			flush()
		}
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":%q}\n", key, value)
	}
	if lines.Len() > 0 {
		flush()
	}
}

// Start lets r run against the gateway at addr until Stop is called, or the test ends. Each connection pauses between
// two requests, which fake time needs in order to pass.
func (r Runaway) Start(t testing.TB, c *Client, addr string, pause time.Duration) *Rampage {
	t.Helper()
	index := ""
	if r.inIndex != "" {
		_, found, err := c.index(t.Context(), addr, r.inIndex)
		if err != nil {
			t.Fatal(err)
		}
		index = "&index=" + found
	}
	ctx, stop := context.WithCancel(t.Context())
	ra := &Rampage{stop: stop, of: r}
	t.Cleanup(ra.Stop)
	ra.running.Go(func() {
		for i := 0; i < r.connections && ctx.Err() == nil; i++ {
			line, headers, _ := strings.Cut(r.request(i)+"\r\n", "\r\n")
			head := line + index + " HTTP/1.1\r\nHost: localhost\r\nUser-Agent: " + RunawayAgent + "\r\n" + headers + "\r\n"
			ra.running.Go(func() { ra.keepConnected(ctx, c, addr, head, pause) })
			if i%connectBatch == connectBatch-1 { // any result will do
				c.Do(ctx, "GET", addr, "/livez", nil, "Connection: close")
			}
		}
	})
	return ra
}

// keepConnected uses one connection after the other.
func (ra *Rampage) keepConnected(ctx context.Context, c *Client, addr, head string, pause time.Duration) {
	started := sync.OnceFunc(func() { ra.started.Add(1) })
	for ctx.Err() == nil {
		if conn, err := c.dial(ctx, addr); err == nil {
			ra.use(ctx, conn, head, started, pause)
		}
		pauseFor(ctx, max(pause, 10*time.Millisecond))
	}
}

// use sends requests on one connection, and closes it.
func (ra *Rampage) use(ctx context.Context, conn net.Conn, head string, started func(), pause time.Duration) {
	hangUp := func() { _ = conn.Close() } // it may be closed already
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	_, err := io.WriteString(conn, head)
	started()
	switch ra.of.habit {
	case leaks:
		<-ctx.Done()
		return
	case stalls:
		_, _ = io.WriteString(conn, ra.of.body) // the gateway may give up before it has read this
		pauseFor(ctx, stallTime)
		return
	case repeats:
	}
	for in := bufio.NewReader(conn); err == nil; _, err = io.WriteString(conn, head) {
		_, _ = io.WriteString(conn, ra.of.body) // a refusal may come before the body is sent
		if !ra.receive(in) {
			return
		}
		pauseFor(ctx, pause)
	}
}

// receive counts a response, and reports whether the connection can be used again.
func (ra *Rampage) receive(in *bufio.Reader) bool {
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		return false
	}
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return false
	}
	if resp.StatusCode == http.StatusOK {
		ra.Served.Add(1)
	} else {
		ra.Refused.Add(1)
	}
	return !resp.Close
}

// AwaitFull returns when each connection has sent a request.
func (ra *Rampage) AwaitFull(t testing.TB) {
	t.Helper()
	Eventually(t, waitLimit, "the runaway has all its connections", func() error {
		if n := ra.started.Load(); n < int64(ra.of.connections) {
			return fmt.Errorf("it has %d of %d", n, ra.of.connections)
		}
		return nil
	})
}

// Stop ends the client, as an operator would. It may be called twice.
func (ra *Rampage) Stop() {
	ra.stop()
	ra.running.Wait()
}

// Culprit returns the user agent of the client that the gateway's /top puts first: among those that hold much, or else
// among the busy ones. holds tells which.
func (c *Client) Culprit(t testing.TB, addr string) (userAgent string, holds bool, _ error) {
	t.Helper()
	var top struct {
		Holders, Clients []struct {
			UserAgent string `json:"user_agent"`
		}
	}
	err := c.Ask(t, addr, "/top", &top)
	if rows := append(top.Holders, top.Clients...); len(rows) > 0 {
		userAgent = rows[0].UserAgent
	}
	return userAgent, len(top.Holders) > 0, err
}

func (c *Client) dial(ctx context.Context, addr string) (net.Conn, error) {
	if dial := c.http.Transport.(*http.Transport).DialContext; dial != nil {
		return dial(ctx, "tcp", addr)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

func pauseFor(ctx context.Context, d time.Duration) {
	if d > 0 {
		poll.Pause(ctx, d)
	}
}
