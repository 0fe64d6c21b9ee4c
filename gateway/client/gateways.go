package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// This file chooses one of several gateways. A client stays with a gateway until that fails, and then takes the first
// other one that responds to a probe.
//
// A timeout can't tell a hung gateway from a slow request. So while requests are under way, a monitor probes their gateway:
//
//	0 s     a request begins
//	0.7 s   GET /livez. If the gateway responds, the request may take as long as it needs
//	1.5 s   the probe is still open, so the other gateways get one. If one responds first, the request is abandoned
//
// A client whose own network or CPU is slow thus keeps its requests: no other gateway would serve it better.

const (
	probeInterval = 700 * time.Millisecond
	probeGrace    = 800 * time.Millisecond // how long a gateway's probe is open before the others are probed
	probeTimeout  = 2 * time.Second        // of the probes of other gateways
)

// A choice is the gateway that a client and its clones use. Gateways are numbered by their position in Client.Address.
type choice struct {
	mu       sync.Mutex // guards the fields below, and monitor.requests
	current  int
	monitors map[int]*monitor
}

// A monitor probes one gateway for all requests that wait for it.
type monitor struct {
	ctx      context.Context // ends when the gateway is found hung, or has no requests left
	cancel   context.CancelFunc
	requests int
}

// gateways is the list of gateways for one request.
type gateways struct {
	*choice
	urls   []url.URL
	prober *http.Client
}

func (c *Client) sharedChoice() *choice {
	if c.choice.Load() == nil {
		c.choice.CompareAndSwap(nil, &choice{monitors: map[int]*monitor{}})
	}
	return c.choice.Load()
}

func (c *Client) gateways() (gateways, error) {
	g := gateways{choice: c.sharedChoice(), prober: c.httpClient()}
	g.prober.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	addresses := splitAddresses(c.Address)
	if err := checkSchemes(addresses); err != nil {
		return g, fmt.Errorf("Client.Address %w", err)
	}
	for _, address := range addresses {
		u, err := parseAddress(address)
		if err != nil {
			return g, errors.New("Client.Address is no address such as localhost:8001 or https://host:8001, nor a list of them")
		}
		g.urls = append(g.urls, *u)
	}
	return g, nil
}

// splitAddresses splits a list at its commas. A password may contain commas, so in a list with one, only those before a
// scheme count.
func splitAddresses(list string) (addresses []string) {
	hasPassword := strings.Contains(list, "@")
	for i, part := range strings.Split(list, ",") {
		address := strings.TrimSpace(part)
		hasScheme := strings.HasPrefix(address, "http://") || strings.HasPrefix(address, "https://")
		if i > 0 && hasPassword && !hasScheme {
			addresses[len(addresses)-1] += "," + part
		} else {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// checkSchemes rejects a list such as https://a,b. It looks secure, but would send the token to b in plain text.
func checkSchemes(addresses []string) error {
	isSecure := func(address string) bool { return strings.HasPrefix(strings.ToLower(address), "https://") }
	lacksScheme := func(address string) bool { return address != "" && !strings.Contains(address, "://") }
	if slices.ContainsFunc(addresses, isSecure) && slices.ContainsFunc(addresses, lacksScheme) {
		return errors.New("has https:// in one address, and no scheme in another: give each its https:// or http://")
	}
	return nil
}

// inUse returns the gateway for the next request.
func (g gateways) inUse() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current % len(g.urls)
}

// change leaves a gateway, unless another request has done that.
func (g gateways) change(from, to int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current%len(g.urls) == from {
		g.current = to
	}
}

// avoid makes a gateway that isn't among the failed ones the one in use, and reports whether there is such a gateway.
func (g gateways) avoid(ctx context.Context, failed []int) bool {
	from := g.inUse()
	if !slices.Contains(failed, from) {
		return true
	}
	to, found := g.firstAlive(ctx, failed)
	if found {
		g.change(from, to)
	}
	return found
}

// firstAlive probes all gateways but some, and returns the first that responds.
func (g gateways) firstAlive(ctx context.Context, except []int) (first int, found bool) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	alive := make(chan int, len(g.urls))
	var probes sync.WaitGroup
	for i := range g.urls {
		if slices.Contains(except, i) {
			continue
		}
		probes.Go(func() {
			if g.probe(ctx, i) == nil {
				alive <- i
				cancel()
			}
		})
	}
	probes.Wait()
	close(alive)
	first, found = <-alive
	return first, found
}

// probe returns nil if a gateway responds. A status of 500 or more is that of a proxy which doesn't reach the gateway. A
// server with TLS responds to plain HTTP with 400, and must not get the token that way.
func (g gateways) probe(ctx context.Context, at int) error {
	req, err := newRequest(ctx, g.urls[at], "", Request{Path: "/livez", stored: true})
	if err != nil {
		return err
	}
	resp, err := g.prober.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, 1<<10) // only so that the connection can serve again
	if resp.StatusCode >= http.StatusInternalServerError || resp.StatusCode == http.StatusBadRequest {
		return errors.New(resp.Status)
	}
	return nil
}

// onHang calls giveUp if a gateway is found hung before ctx ends, which it must do.
func (g gateways) onHang(ctx context.Context, at int, giveUp func()) {
	if len(g.urls) == 1 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	m := g.monitors[at]
	if m == nil || m.ctx.Err() != nil {
		m = new(monitor)
		m.ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
		g.monitors[at] = m
		go func() {
			defer m.cancel()
			g.awaitHang(m.ctx, at)
		}()
	}
	m.requests++
	unregister := context.AfterFunc(m.ctx, giveUp)
	context.AfterFunc(ctx, func() {
		unregister()
		g.mu.Lock()
		defer g.mu.Unlock()
		m.requests--
		if m.requests == 0 {
			m.cancel()
		}
	})
}

// awaitHang returns when it has left a gateway for another that responds sooner, or when ctx ends.
func (g gateways) awaitHang(ctx context.Context, at int) {
	for sleep(ctx, probeInterval) {
		if to, found := g.findFaster(ctx, at); found {
			g.change(at, to)
			return
		}
	}
}

// findFaster returns a gateway that responds to a probe before the given one does, although that has a head start.
func (g gateways) findFaster(ctx context.Context, than int) (faster int, found bool) {
	var own sync.WaitGroup
	defer own.Wait()
	race, end := context.WithCancel(ctx)
	defer end()
	own.Go(func() {
		// A gateway that is shutting down takes no connections, but finishes its requests. If it has died, they are reset.
		if err := g.probe(race, than); err == nil || errors.Is(err, syscall.ECONNREFUSED) {
			end()
		}
	})
	if !sleep(race, probeGrace) {
		return 0, false
	}
	return g.firstAlive(race, []int{than})
}
