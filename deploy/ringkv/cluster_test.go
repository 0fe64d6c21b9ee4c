package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os/exec"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// smallCluster is one node and one gateway, without Consul.
var smallCluster = inprocess.Options{Static: true, Nodes: 1, Replicas: 1}

// inMemory is only a node, which keeps its keys in memory. It has no history.
var inMemory = inprocess.Options{Static: true, Nodes: 1, Replicas: 1, Gateways: inprocess.None,
	NodeArgs: []string{"-store", "memory"}}

// A testCluster is real nodes and gateways in fake time, with the command as their client.
type testCluster struct {
	*inprocess.Cluster
	t     *testing.T
	hints func() string
	addr  string // that of RINGKV_GATEWAY
	http  *http.Client
}

// withCluster calls body within inprocess.Test. RINGKV_GATEWAY names g1, or n1 if there is no gateway.
func withCluster(t *testing.T, o inprocess.Options, body func(t *testing.T, c testCluster)) {
	t.Helper()
	tier.CI(t)
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		addr := c.Address(t, append(c.Gateways(), "n1")[0])
		t.Setenv("RINGKV_GATEWAY", addr)
		transport := &http.Transport{DialContext: c.DialContext, DisableCompression: true, MaxIdleConnsPerHost: client.Concurrency}
		body(t, testCluster{c, t, hints(t), addr, &http.Client{Transport: transport}})
	})
}

// ringkv runs the command. errs has its hints and its error, as on a terminal.
func (c testCluster) ringkv(args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = settings.Main("ringkv", "test", args, &o, &e,
		func(args []string, out io.Writer) (func(context.Context) error, error) {
			run, err := start(args, out)
			return func(ctx context.Context) error { return run(machine.With(ctx, c.Machine())) }, err
		})
	return status, o.String(), c.hints() + e.String()
}

// expect runs the command, and fails the test unless it ends with status and has printed text. It returns stdout.
func (c testCluster) expect(status int, text string, args ...string) string {
	c.t.Helper()
	got, out, errs := c.ringkv(args...)
	if got != status || !strings.Contains(out+errs, text) {
		c.t.Fatalf("ringkv %s: status %d, want %d and %q:\n%s%s", strings.Join(args, " "), got, status, text, out, errs)
	}
	return out
}

// send sends a request to the gateway, and fails the test unless it succeeds.
func (c testCluster) send(method, path, contentType string, body []byte) http.Header {
	c.t.Helper()
	return sendBy(c.t, c.http, method, "http://"+c.addr+path, contentType, body)
}

func (c testCluster) put(path, contentType string, value []byte) {
	c.t.Helper()
	c.send("PUT", path, contentType, value)
}

// sendBy sends a request, with a Content-Type if there is one, and returns the header of its successful response.
func sendBy(t *testing.T, by *http.Client, method, url, contentType string, body []byte) http.Header {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if contentType != "" {
		r.Header.Set("Content-Type", contentType)
	}
	resp, err := by.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s: %s (%v)", method, url, resp.Status, text, err)
	}
	return resp.Header
}

// listen serves a handler on the machine of the clients, and returns its URL.
func (c testCluster) listen(port int, handler http.Handler) string {
	c.t.Helper()
	listener, err := c.Machine().Listen(fmt.Sprint(":", port))
	if err != nil {
		c.t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }() // it only ends with Close
	c.t.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

// outsideOfBubbles runs each function in a goroutine of no bubble. Within one, a wait for the kernel would stop fake time.
var outsideOfBubbles = func() chan<- func() {
	functions := make(chan func())
	go func() {
		for f := range functions {
			go f()
		}
	}()
	return functions
}()

// A bridge lets real processes, such as a shell, use a cluster in fake time. Its socket and its channels are made outside
// of the bubble, so fake time stands still except while the cluster serves one of their requests.
type bridge struct {
	addr     string // a real address
	requests chan bridged
	ended    chan error
}

// A bridged request has been read into memory.
type bridged struct {
	request  *http.Request
	response chan *httptest.ResponseRecorder
}

// newBridge must be called outside of withCluster.
func newBridge(t *testing.T) *bridge {
	b := &bridge{requests: make(chan bridged), ended: make(chan error)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		call := bridged{r.Clone(context.Background()), make(chan *httptest.ResponseRecorder)}
		call.request.Body = io.NopCloser(bytes.NewReader(body))
		select {
		case b.requests <- call:
			response := <-call.response
			maps.Copy(w.Header(), response.Header())
			w.WriteHeader(response.Code)
			_, _ = response.Body.WriteTo(w) // the process may have ended
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(server.Close)
	b.addr = server.Listener.Addr().String()
	return b
}

// run runs a process, and passes its requests to the cluster until it ends.
func (b *bridge) run(c testCluster, cmd *exec.Cmd) error {
	outsideOfBubbles <- func() { b.ended <- cmd.Run() }
	for {
		select {
		case call := <-b.requests:
			response := httptest.NewRecorder()
			c.proxy().ServeHTTP(response, call.request)
			call.response <- response
		case err := <-b.ended:
			return err
		}
	}
}

// proxy passes requests on to the gateway.
func (c testCluster) proxy() http.Handler { return c.proxyTo(c.addr) }

// proxyTo passes requests on to an address. It adds no X-Forwarded-For, so its clients count as local.
func (c testCluster) proxyTo(addr string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{Transport: c.http.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host, r.Out.URL.RawQuery = "http", addr, r.In.URL.RawQuery
	}}
}

// With the default flags, a dead node is evicted after a minute, and misses no delete when it returns.
func TestStatusFollowsAnEviction(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c testCluster) {
		for _, key := range strings.Fields("a b c d e f g h") {
			c.expect(0, "", "put", "app/"+key, "v")
		}
		c.expect(0, "three copies", "status")
		c.Kill(t, "n4")
		c.WaitRing(t, "n1", "n2", "n3")
		time.Sleep(5 * time.Second)
		c.expect(1, "n4", "status")
		c.expect(0, "8 of 8", "rm", "-r", "-yes", "app/")
		time.Sleep(2 * time.Minute)
		c.expect(0, "evicted", "status")
		c.Start(t, "n4")
		c.WaitWhole(t)
		time.Sleep(5 * time.Second)
		c.expect(0, "three copies", "status")
		if out := c.expect(0, "", "export", "-gateway", c.Address(t, "n4")); strings.Contains(out, "app/") {
			t.Errorf("deleted keys are back:\n%s", out)
		}
	})
}
