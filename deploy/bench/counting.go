//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/poll"
)

// This file counts the requests that each node gets. The nodes' metrics count only socket writes, and one of those
// may answer many requests.

// countingClients is the number of operations that are under way at a time. With many more, a small machine would
// answer so late that gateways hedge their reads.
const countingClients = 4

// An asker sends a request to a gateway, as client.do does.
type asker func(method, path, body string) (answer, error)

// A countedCluster is a gateway, and nodes whose requests are counted.
type countedCluster struct {
	clients  []asker
	requests []atomic.Int64 // by node, since its start
	idle     []float64      // by node: requests a second without clients; nil if there are none
}

// A nodeLoad is the number of requests that one operation costs.
type nodeLoad struct {
	busiest float64 // at the node that gets the most
	total   float64 // at all nodes together
}

// count runs an operation for each i below times, and returns its mean load, less the idle traffic.
func (c *countedCluster) count(
	ctx context.Context, times int, operation func(ask asker, i int) error,
) (nodeLoad, error) {
	before, began := c.requestsSoFar(), time.Now()
	clients, running := errgroup.WithContext(ctx)
	for first, ask := range c.clients {
		clients.Go(func() error {
			for i := first; i < times && running.Err() == nil; i += len(c.clients) {
				if err := operation(ask, i); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	if err := clients.Wait(); err != nil {
		return nodeLoad{}, err
	}
	poll.Pause(ctx, 300*time.Millisecond) // third replicas, and the cleanup of transactions, come after the answer
	var l nodeLoad
	for node, requests := range c.requestsSoFar() {
		requests -= before[node]
		if c.idle != nil {
			requests -= c.idle[node] * time.Since(began).Seconds()
		}
		l.busiest = max(l.busiest, requests/float64(times))
		l.total += requests / float64(times)
	}
	return l, nil
}

func (c *countedCluster) requestsSoFar() []float64 {
	counts := make([]float64, len(c.requests))
	for node := range counts {
		counts[node] = float64(c.requests[node].Load())
	}
	return counts
}

// measureIdle sets c.idle to each node's quietest second of three, since nodes that have just started work in bursts.
func (c *countedCluster) measureIdle(ctx context.Context) {
	c.idle = make([]float64, len(c.requests))
	for second := range 3 {
		before, began := c.requestsSoFar(), time.Now()
		poll.Pause(ctx, time.Second)
		for node, requests := range c.requestsSoFar() {
			rate := (requests - before[node]) / time.Since(began).Seconds()
			if second == 0 || rate < c.idle[node] {
				c.idle[node] = rate
			}
		}
	}
}

// deployCounted starts a Consul, nodes that are each behind a counting proxy, and a gateway with further flags. It
// waits until the cluster is idle. The clients' connections end with ctx.
func (s *scale) deployCounted(ctx context.Context, nodes int, gatewayFlags ...string) (
	*deployment, *countedCluster, error,
) {
	d, err := s.newDeployment(setup{})
	if err != nil {
		return nil, nil, err
	}
	if err := d.startConsul(ctx, true); err != nil {
		return nil, nil, err
	}
	c := &countedCluster{requests: make([]atomic.Int64, nodes)}
	for node := range nodes {
		command, addr, err := d.command("kvnode")
		if err != nil {
			return nil, nil, err
		}
		proxy := startCountingProxy(addr, &c.requests[node])
		d.addrs, d.relays = append(d.addrs, addr), append(d.relays, proxy.Close)
		command.Args = append(command.Args, "-data="+d.dataDir(node), "-advertise="+proxy.Listener.Addr().String())
		if err := d.nodes.start(command); err != nil {
			return nil, nil, err
		}
	}
	command, addr, err := d.command("kvgateway")
	if err != nil {
		return nil, nil, err
	}
	d.addr, command.Args = addr, append(command.Args, gatewayFlags...)
	if err := d.gateways.start(command); err != nil {
		return nil, nil, err
	}
	if err := d.awaitHealthy(ctx); err != nil {
		return nil, nil, err
	}
	if err := d.awaitIndex(ctx); err != nil {
		return nil, nil, err
	}
	for range countingClients {
		c.clients = append(c.clients, d.client(ctx).do)
	}
	c.measureIdle(ctx)
	return d, c, nil
}

// startCountingProxy forwards HTTP to the node at addr, and counts the requests on the connections that switch to
// the wire protocol. Pings aren't requests.
func startCountingProxy(addr string, requests *atomic.Int64) *httptest.Server {
	return httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", addr },
		Transport: &http.Transport{DisableCompression: true},
		ErrorLog:  log.New(io.Discard, "", 0), // the caller gets a 502, as when the node has yet to listen
		ModifyResponse: func(r *http.Response) error {
			if conn, switched := r.Body.(io.ReadWriteCloser); switched {
				r.Body = &frameCounter{ReadWriteCloser: conn, requests: requests}
			}
			return nil
		},
	})
}

// The layout of a frame, from gateway/wire/frame.go. The header begins with the length of the payload, and the
// payload with the frame's kind.
const (
	frameHeaderSize = 8
	requestFrame    = 1
)

// A frameCounter is a connection to a node that counts the request frames which are written to it.
type frameCounter struct {
	io.ReadWriteCloser
	requests *atomic.Int64
	head     []byte // the current frame's header and kind, as far as they have come
	skip     int    // bytes that remain of the last frame's payload
}

func (f *frameCounter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		if f.skip > 0 {
			n := min(f.skip, len(rest))
			f.skip, rest = f.skip-n, rest[n:]
			continue
		}
		f.head, rest = append(f.head, rest[0]), rest[1:]
		if len(f.head) > frameHeaderSize {
			if f.head[frameHeaderSize] == requestFrame {
				f.requests.Add(1)
			}
			f.skip, f.head = int(binary.LittleEndian.Uint32(f.head))-1, f.head[:0]
		}
	}
	return f.ReadWriteCloser.Write(p)
}
