package fakeconsul

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"
)

const (
	minCheckInterval    = time.Second
	defaultCheckTimeout = 10 * time.Second
)

// newCheckClient returns a client that opens a connection for each request, as Consul's does.
func newCheckClient(dial func(ctx context.Context, network, addr string) (net.Conn, error)) *http.Client {
	// The wrapper keeps a nil dial from selecting the real network.
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if dial == nil {
				return nil, fmt.Errorf("dial %s %s: fakeconsul has no network", network, addr)
			}
			return dial(ctx, network, addr)
		}}}
}

// An httpProbe is the definition of an HTTP check, and its run of equal results. It belongs to the goroutine that
// polls.
type httpProbe struct {
	definition          api.AgentServiceCheck
	interval, timeout   time.Duration
	successes, failures int
}

func newHTTPProbe(in api.AgentServiceCheck, interval, timeout time.Duration) *httpProbe {
	in.Method = cmp.Or(in.Method, http.MethodGet)
	in.FailuresBeforeWarning = cmp.Or(in.FailuresBeforeWarning, in.FailuresBeforeCritical)
	return &httpProbe{definition: in, interval: max(interval, minCheckInterval),
		timeout: cmp.Or(timeout, defaultCheckTimeout),
		// The first result counts at once, whatever the thresholds are.
		successes: in.SuccessBeforePassing, failures: in.FailuresBeforeCritical}
}

// startPolling polls until the check is stopped. Consul first waits for a random part of the interval. Here that is
// always half, so that a test repeats.
func (c *Consul) startPolling(ch *check) {
	ctx, cancel := context.WithCancel(context.Background())
	ch.stopPolling = cancel
	c.pollers.Go(func() {
		for pause := ch.probe.interval / 2; ; pause = ch.probe.interval {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return
			}
			result, output := ch.probe.send(ctx, c.client)
			status := ch.probe.applyThresholds(result)
			c.mu.Lock()
			if status != "" && ctx.Err() == nil {
				c.beginWrite()
				c.setStatus(ch, status, output)
			}
			c.mu.Unlock()
		}
	})
}

// send makes one request, and returns the status that the response stands for.
func (p *httpProbe) send(ctx context.Context, shared *http.Client) (status, output string) {
	in := p.definition
	req, err := http.NewRequestWithContext(ctx, in.Method, in.HTTP, strings.NewReader(in.Body))
	if err != nil {
		return api.HealthCritical, err.Error()
	}
	req.Header.Set("User-Agent", "Consul Health Check")
	req.Header.Set("Accept", "text/plain, text/*, */*")
	maps.Copy(req.Header, in.Header)
	resp, err := (&http.Client{Transport: shared.Transport, Timeout: p.timeout}).Do(req)
	if err != nil {
		return api.HealthCritical, err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // Consul goes by the status even if the body breaks off
	body = body[max(0, len(body)-maxOutput):]
	output = fmt.Sprintf("HTTP %s %s: %s Output: %s", in.Method, in.HTTP, resp.Status, body)
	switch {
	case resp.StatusCode/100 == 2:
		return api.HealthPassing, output
	case resp.StatusCode == http.StatusTooManyRequests:
		return api.HealthWarning, output
	}
	return api.HealthCritical, output
}

// applyThresholds counts a result. It returns the check's new status, or "" if the check stays as it is.
func (p *httpProbe) applyThresholds(result string) string {
	if result == api.HealthCritical {
		p.successes, p.failures = 0, p.failures+1
	} else {
		p.successes, p.failures = p.successes+1, 0
	}
	switch {
	case p.successes >= max(1, p.definition.SuccessBeforePassing),
		p.failures >= max(1, p.definition.FailuresBeforeCritical):
		return result
	case p.failures >= max(1, p.definition.FailuresBeforeWarning):
		return api.HealthWarning
	}
	return ""
}
