package clitest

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

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// SmallCluster is one node and one gateway, without Consul.
var SmallCluster = inprocess.Options{Static: true, Nodes: 1, Replicas: 1}

// InMemory is only a node, which keeps its keys in memory. It has no history.
var InMemory = inprocess.Options{Static: true, Nodes: 1, Replicas: 1, Gateways: inprocess.None,
	NodeArgs: []string{"-store", "memory"}}

// A Cluster is real nodes and gateways in fake time, with the command as their client.
type Cluster struct {
	*inprocess.Cluster
	T     *testing.T
	Hints func() string
	Addr  string // the address in RINGKV_GATEWAY
	HTTP  *http.Client
}

// WithCluster calls body within inprocess.Test. RINGKV_GATEWAY names g1, or n1 if there is no gateway. The test
// runs in parallel with others: see Serial.
func WithCluster(t *testing.T, o inprocess.Options, body func(t *testing.T, c Cluster)) {
	t.Helper()
	tier.CI(t)
	runInParallel(t)
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		addr := c.Address(t, append(c.Gateways(), "n1")[0])
		SetGateway(t, addr)
		transport := &http.Transport{DialContext: c.DialContext, DisableCompression: true, MaxIdleConnsPerHost: client.Concurrency}
		body(t, Cluster{c, t, Hints(t), addr, &http.Client{Transport: transport}})
	})
}

// Ringkv runs the command. errs has its hints and its error, as on a terminal.
func (c Cluster) Ringkv(args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = ExitStatus(machine.With(context.Background(), c.Machine()), ProgramOf(c.T), args, &o, &e)
	return status, o.String(), c.Hints() + e.String()
}

// Expect runs the command, and fails the test unless it ends with status and has printed text. It returns stdout.
func (c Cluster) Expect(status int, text string, args ...string) string {
	c.T.Helper()
	got, out, errs := c.Ringkv(args...)
	if got != status || !strings.Contains(out+errs, text) {
		c.T.Fatalf("ringkv %s: status %d, want %d and %q:\n%s%s", strings.Join(args, " "), got, status, text, out, errs)
	}
	return out
}

// Send sends a request to the gateway, and fails the test unless it succeeds.
func (c Cluster) Send(method, path, contentType string, body []byte) http.Header {
	c.T.Helper()
	return SendBy(c.T, c.HTTP, method, "http://"+c.Addr+path, contentType, body)
}

func (c Cluster) Put(path, contentType string, value []byte) {
	c.T.Helper()
	c.Send("PUT", path, contentType, value)
}

// SendBy sends a request, with a Content-Type if there is one, and returns the header of its successful response.
func SendBy(t *testing.T, by *http.Client, method, url, contentType string, body []byte) http.Header {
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

// Listen serves a handler on the machine of the clients, and returns its URL.
func (c Cluster) Listen(port int, handler http.Handler) string {
	c.T.Helper()
	listener, err := c.Machine().Listen(fmt.Sprint(":", port))
	if err != nil {
		c.T.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }() // it only ends with Close
	c.T.Cleanup(func() { _ = server.Close() })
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
	Addr     string // a real address
	requests chan bridged
	ended    chan error
}

// A bridged request has been read into memory.
type bridged struct {
	request  *http.Request
	response chan *httptest.ResponseRecorder
}

// NewBridge must be called outside of WithCluster.
func NewBridge(t *testing.T) *bridge {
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
	b.Addr = server.Listener.Addr().String()
	return b
}

// Run runs a process, and passes its requests to the cluster until it ends.
func (b *bridge) Run(c Cluster, cmd *exec.Cmd) error {
	outsideOfBubbles <- func() { b.ended <- cmd.Run() }
	for {
		select {
		case call := <-b.requests:
			response := httptest.NewRecorder()
			c.Proxy().ServeHTTP(response, call.request)
			call.response <- response
		case err := <-b.ended:
			return err
		}
	}
}

// Proxy passes requests on to the gateway.
func (c Cluster) Proxy() http.Handler { return c.ProxyTo(c.Addr) }

// ProxyTo passes requests on to an address. It adds no X-Forwarded-For, so its clients count as local.
func (c Cluster) ProxyTo(addr string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{Transport: c.HTTP.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host, r.Out.URL.RawQuery = "http", addr, r.In.URL.RawQuery
	}}
}

func IsBatch(r *http.Request) bool { return r.URL.Query().Has(changeset.Batch) }

// WithoutBatches is the link to a proxy that rejects batches.
type WithoutBatches struct{ http.RoundTripper }

func (l WithoutBatches) RoundTrip(r *http.Request) (*http.Response, error) {
	if !IsBatch(r) {
		return l.RoundTripper.RoundTrip(r)
	}
	w := httptest.NewRecorder()
	RefuseBatch(w)
	return w.Result(), r.Body.Close()
}

func RefuseBatch(w http.ResponseWriter) {
	http.Error(w, `{"error":"bad_request","detail":"there is no parameter \"batch\"","outcome":"none"}`, http.StatusBadRequest)
}

func WithBatches(t *testing.T, test func(t *testing.T, s Shell)) {
	WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c Cluster) {
		c.OutwaitSkew()
		test(t, c.Shell())
	})
}

// A node with SmallMemory has room for about 540 keys with names of 80 bytes.
const SmallMemory, LargeMemory = 512 << 10, 1 << 30

func WithMemory(limits ...int64) inprocess.Options {
	o := inprocess.Options{Nodes: len(limits), Memory: map[string]int64{}}
	for i, limit := range limits {
		o.Memory[fmt.Sprint("n", i+1)] = limit
	}
	return o
}

type nodeMemory struct {
	Keys, Tombstones int
	Free             int64 `json:"memory_free_bytes"`
	Size             int64 `json:"memory_size_bytes"`
}

func (c Cluster) MemoryOf(id string) (m nodeMemory) {
	c.T.Helper()
	if err := c.Client.Ask(c.T, c.Address(c.T, id), "/status", &m); err != nil {
		c.T.Fatal(err)
	}
	return m
}

const (
	// DeepFolder is stopped at 80 % if clients fill it.
	DeepFolder  = "vault/logical/m1/"
	LacksMemory = "KiB of memory for keys. Give these nodes more room"
)

func OneSmallNode() inprocess.Options {
	o := WithMemory(SmallMemory)
	o.Replicas = 1
	return o
}

// KeysFor returns keys that take so many percent of n1's memory for keys. Long names keep them few.
func (c Cluster) KeysFor(percent int64, folder string) inprocess.Keys {
	const nameBytes = 1000
	keys := inprocess.Keys{}
	for i := range c.MemoryOf("n1").Size * percent / 100 / placement.KeyMemory(1, nameBytes) {
		keys[fmt.Sprintf("%s%0*d", folder, nameBytes-len(folder), i)] = "v"
	}
	return keys
}

// NodeService is the default of -service.
const NodeService = "ringkv-node"

// StoredPlacement returns the placement in Consul.
func (c Cluster) StoredPlacement(t *testing.T) string {
	t.Helper()
	pair, _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Get(membership.Key(NodeService), nil)
	if err != nil || pair == nil {
		t.Fatalf("the placement in Consul is %v (%v)", pair, err)
	}
	return string(pair.Value)
}

// A NodeStatus is a part of a node's /status.
type NodeStatus struct {
	Cluster, Conflict string
	Keys              int
}

// AwaitNode waits until a node's /status is as wanted, and returns it.
func (c Cluster) AwaitNode(t *testing.T, id, what string, ok func(NodeStatus) bool) (s NodeStatus) {
	t.Helper()
	load.Eventually(t, inprocess.Patience, id+" "+what, func() error {
		err := c.Client.Ask(t, c.Address(t, id), "/status", &s)
		if err == nil && !ok(s) {
			err = fmt.Errorf("its /status has %+v", s)
		}
		return err
	})
	return s
}

// ClusterOf waits until a node knows the ID of its cluster, and returns it.
func (c Cluster) ClusterOf(t *testing.T, id string) string {
	t.Helper()
	return c.AwaitNode(t, id, "knows its cluster", func(s NodeStatus) bool { return s.Cluster != "" }).Cluster
}

// ExpectExactly is session.expect in a cluster.
func (c Cluster) ExpectExactly(status int, out, says string, args ...string) {
	c.T.Helper()
	got, printed, errs := c.Ringkv(args...)
	ending{got, printed, errs}.check(c.T, status, out, says, args)
}

// An ending is the exit status of a command, and what it has printed.
type ending struct {
	status    int
	out, errs string
}

func (e ending) check(t *testing.T, status int, out, says string, args []string) {
	t.Helper()
	if e.status != status || e.out != out || !strings.Contains(e.errs, says) {
		t.Errorf("ringkv %.60q: status %d, prints %.200q, says %.400q; want %d, %.200q, %q", args, e.status,
			e.out, e.errs, status, out, says)
	}
}
