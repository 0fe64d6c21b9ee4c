package stream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/stream/streamtest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/readers"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

const (
	cacheBytes = 2 << 20
	maxStreams = 500
)

// A gateway serves streams from real replicas, over connections that have no buffers.
type gateway struct {
	*clustertest.Store
	t       *testing.T
	router  *httpapi.Router
	server  *http.Server
	conns   listener
	metrics *prometheus.Registry
	readers readers.Readers

	turn    atomic.Int64
	history historyquery.Source
	onQuery func(asof.Query) error // is called before each query of history; may be nil

	checkpoints func(context.Context) ([]checkpoint.Checkpoint, error)
}

// run runs a test in fake time, on a cluster that is old enough to have history.
func run(t *testing.T, test func(*testing.T, *gateway)) {
	synctest.Test(t, func(t *testing.T) {
		g := newGateway(t, clustertest.New(t))
		g.Keys()
		time.Sleep(time.Minute)
		test(t, g)
	})
}

func newGateway(t *testing.T, c *clustertest.Cluster) *gateway {
	g := &gateway{Store: c.NewStore(), t: t, conns: make(listener), metrics: prometheus.NewRegistry()}
	g.checkpoints = func(context.Context) ([]checkpoint.Checkpoint, error) { return nil, nil }
	log := slog.New(slog.DiscardHandler)
	g.router = httpapi.NewRouter(g.metrics, log)
	httpapi.MountKV(g.router, authz.NewStore(g.Store), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 64 << 20})
	watcher := watch.New(watch.Options{Store: g.Store, View: c.View, Peers: c, CacheBytes: cacheBytes, Metrics: g.metrics})
	g.history = &history.Transactions{Outcome: g.Outcome,
		Source: &historyquery.Nodes{View: c.View, Ask: c.Past, Timeout: time.Minute, Random: rand.Float64}}
	tail := cdc.Source{Store: g.Coordinator, History: hookedHistory{g}.Changes, Now: time.Now, Margin: 5 * time.Second}
	Mount(g.router, authz.NewStreams(watcher, tail), hookedHistory{g}, Options{Readers: &g.readers, Metrics: g.metrics,
		Checkpoints: func(ctx context.Context) ([]checkpoint.Checkpoint, error) { return g.checkpoints(ctx) },
		Cluster:     func() string { return "c1" },
		Owned:       func(context.Context, string) (int, <-chan struct{}, error) { return int(g.turn.Load()), nil, nil }})
	g.server = httpapi.NewServer(g.router, log)
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := httpapi.ServeWithin(g.server, g.conns, httpapi.Capacity{Conns: 1000, Files: maxStreams / 5 * 6}); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		g.stop()
		serving.Wait()
		if watcher.Close(); g.metric("ringkv_folder_cache_bytes")+g.metric("ringkv_http_inflight_bytes") != 0 {
			t.Error("streams that have ended still hold memory")
		}
	})
	return g
}

func (g *gateway) stop() {
	if err := g.server.Shutdown(context.Background()); err != nil {
		g.t.Error(err)
	}
}

type hookedHistory struct{ g *gateway }

func (h hookedHistory) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	if h.g.onQuery != nil {
		if err := h.g.onQuery(q); err != nil {
			return nil, nil, err
		}
	}
	return h.g.history.Changes(ctx, q)
}

// metric returns the sum of the series that have these values among their labels.
func (g *gateway) metric(name string, values ...string) (sum int) {
	families, err := g.metrics.Gather()
	if err != nil {
		g.t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.Metric {
			matches := f.GetName() == name
			for _, value := range values {
				matches = matches && strings.Contains(fmt.Sprint(m.Label), `"`+value+`"`)
			}
			if matches {
				sum += int(m.GetCounter().GetValue() + m.GetGauge().GetValue())
			}
		}
	}
	return sum
}

func (g *gateway) put(key, value string) { g.Seed(record.Record{Key: key, Value: []byte(value)}) }

// fill writes n keys whose names have a format, with values of a size.
func (g *gateway) fill(format string, n, size int) {
	records := make([]record.Record, n)
	for i := range records {
		records[i] = record.Record{Key: fmt.Sprintf(format, i), Value: []byte(strings.Repeat("v", size))}
	}
	g.Seed(records...)
}

type listener chan net.Conn

func (l listener) Close() error   { close(l); return nil }
func (l listener) Addr() net.Addr { return &net.TCPAddr{} }

func (l listener) Accept() (net.Conn, error) {
	if c, open := <-l; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

// A client reads only when its test says so.
type client struct {
	streamtest.Copy
	t      *testing.T
	conn   net.Conn
	status int
	body   *bufio.Reader
}

func (g *gateway) watch(path string) *client {
	return (&client{t: g.t}).send(g, "GET /watch/"+path+" HTTP/1.1")
}

// resume takes a path that ends with ? or &.
func (c *client) resume(g *gateway, path string) *client {
	c.conn.Close()
	return c.send(g, "GET /watch/"+path+"cursor="+c.Resume()+" HTTP/1.1")
}

func (c *client) send(g *gateway, line string) *client {
	conn, served := net.Pipe()
	c.t.Cleanup(func() { conn.Close() })
	g.conns <- served
	fmt.Fprint(conn, line, "\r\nHost: localhost\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	c.conn, c.status, c.body = conn, resp.StatusCode, bufio.NewReader(resp.Body)
	return c
}

func (c *client) read() error {
	for {
		line, err := c.body.ReadBytes('\n')
		if err != nil {
			return fmt.Errorf("status %d, %.300q: %w", c.status, line, err)
		}
		if applied, err := c.Add(line); applied || err != nil {
			return err
		}
	}
}

// next returns the next batch, in the form "reset a=1 -b".
func (c *client) next() string {
	c.t.Helper()
	if err := c.read(); err != nil {
		c.t.Fatal(err)
	}
	var words []string
	for _, l := range c.Batch {
		switch {
		case l.Reset:
			words = append(words, "reset")
		case l.Delete:
			words = append(words, "-"+l.Key)
		default:
			words = append(words, l.Key+"="+l.Value)
		}
	}
	return strings.Join(words, " ")
}

func (c *client) want(batch string) *client {
	c.t.Helper()
	if got := c.next(); got != batch {
		c.t.Fatalf("the batch is %.300q, want %q", got, batch)
	}
	return c
}

// wantEnd wants at most a few empty batches, an error with that text, and then a broken connection.
func (c *client) wantEnd(text string) {
	c.t.Helper()
	err := c.read()
	for n := 0; n < 3 && err == nil && len(c.Batch) == 0; n++ {
		err = c.read()
	}
	if !errors.Is(err, streamtest.ErrEnded) || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("the stream goes on with %v, want the error %q", err, text)
	}
	if err := c.read(); !errors.Is(err, io.ErrUnexpectedEOF) {
		c.t.Errorf("after the error: %v, want an aborted connection", err)
	}
}

func (c *client) wantRefusal(status int, text string) {
	c.t.Helper()
	if body, _ := c.body.ReadString('\n'); c.status != status || !strings.Contains(body, text) {
		c.t.Errorf("the response is %d %s, want %d with %q", c.status, body, status, text)
	}
}
