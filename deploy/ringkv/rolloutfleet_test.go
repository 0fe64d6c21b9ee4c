package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/base/poll"
	"ringkv/integration/inprocess"
)

// rolloutCluster has one gateway for the command and one machine, and another for the other machines.
var rolloutCluster = inprocess.Options{Static: true, Nodes: 1, Replicas: 1, Gateways: 2,
	NodeArgs: []string{"-store", "memory"}}

// A fleet is three machines of the service web that watch the key app/pool, and their checks in Consul. A machine fails
// while it has the value "bad". The command reaches Consul and its gateway through the fleet, which can interfere.
type fleet struct {
	testCluster
	url, dir   string
	settings   []string // the flags of each rollout
	stopSecond func()   // ends the client of web-2

	mu        sync.Mutex  // guards what follows
	values    [3][]string // the values that each machine has had
	intercept func(r *http.Request, serve func())
	edit      func(http.Header, []*api.ServiceEntry) []*api.ServiceEntry
}

func newFleet(c testCluster) *fleet {
	f := &fleet{testCluster: c, dir: c.t.TempDir(), settings: []string{"-waves=1,2", "-hold=1s", "-grace=5s"}}
	f.url = c.listen(9000, f)
	var machines sync.WaitGroup
	c.t.Cleanup(machines.Wait)
	f.reset()
	for i, gateway := range []string{"g2", "g1", "g2"} {
		kv := c.ConsulClient(c.t, fmt.Sprintf("http://%s/as/WEB-%d", c.Address(c.t, gateway), i+1)).KV()
		ctx := c.t.Context()
		if i == 1 {
			ctx, f.stopSecond = context.WithCancel(ctx)
		}
		machines.Go(func() { f.watch(ctx, i, kv) })
	}
	time.Sleep(time.Second)
	return f
}

// watch is one machine. The second one lists the folder, and the others read the key.
func (f *fleet) watch(ctx context.Context, i int, kv *api.KV) {
	for index := uint64(0); ctx.Err() == nil; {
		options := (&api.QueryOptions{WaitIndex: index, AllowStale: true}).WithContext(ctx)
		pairs, meta, err := make(api.KVPairs, 1), (*api.QueryMeta)(nil), error(nil)
		if i == 1 {
			pairs, meta, err = kv.List("app", options)
		} else {
			pairs[0], meta, err = kv.Get("app/pool", options)
		}
		if err != nil {
			poll.Pause(ctx, 250*time.Millisecond)
			continue
		} else if meta.LastIndex < index {
			f.t.Errorf("the index of web-%d has fallen from %d to %d", i+1, index, meta.LastIndex)
		}
		index = meta.LastIndex
		f.mu.Lock()
		f.values[i] = slices.Compact(append(f.values[i], string(pairs[0].Value)))
		f.mu.Unlock()
	}
}

// reset stores the old values, and forgets what the machines had before.
func (f *fleet) reset() {
	f.put("/kv/app/pool", "", []byte("old"))
	f.put("/kv/app/second", "", []byte("old"))
	time.Sleep(time.Second)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.intercept, f.edit = nil, nil
	for i, had := range f.values {
		f.values[i] = had[max(0, len(had)-1):]
	}
}

// had returns the values of each machine, such as "[[old bad old] [old] [old]]".
func (f *fleet) had() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fmt.Sprint(f.values)
}

func (f *fleet) expectHad(want string) {
	f.t.Helper()
	if time.Sleep(time.Second); f.had() != want {
		f.t.Fatalf("the machines have had %s, want %s", f.had(), want)
	}
}

// interfere has intercept called for each request of the command. Unless it calls serve, the connection is cut.
func (f *fleet) interfere(intercept func(r *http.Request, serve func())) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.intercept = intercept
}

func isForConsul(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/v1/health/") }

func (f *fleet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	intercept := f.intercept
	f.mu.Unlock()
	response, served := httptest.NewRecorder(), false
	serve := func() {
		if served = true; isForConsul(r) {
			f.serveChecks(response)
			return
		}
		proxy := f.proxy().(*httputil.ReverseProxy)
		proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { served = false }
		proxy.ServeHTTP(response, r)
	}
	if intercept == nil {
		serve()
	} else {
		intercept(r, serve)
	}
	if !served {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(w)
}

func (f *fleet) serveChecks(w http.ResponseWriter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var entries []*api.ServiceEntry
	for i, had := range slices.Backward(f.values[:]) {
		check := &api.HealthCheck{Name: "http", ServiceID: "web", Status: api.HealthWarning}
		if had[len(had)-1] == "bad" {
			check.Status, check.Output = api.HealthCritical, "refused\x1b[2J"
		}
		entries = append(entries,
			&api.ServiceEntry{Node: &api.Node{Node: fmt.Sprint("web-", i+1)}, Checks: api.HealthChecks{check}})
	}
	if f.edit != nil {
		entries = f.edit(w.Header(), entries)
	}
	w.Header().Set("X-Consul-Index", "1")
	w.Header().Set("X-Consul-LastContact", "0")
	_ = json.NewEncoder(w).Encode(entries)
}

// rollOut gives two keys a value, in one wave of one machine and another of two. The end of ctx is Ctrl-C.
func (f *fleet) rollOut(ctx context.Context, value string, flags ...string) (status int, printed string) {
	for _, name := range []string{"pool", "second"} {
		if err := os.WriteFile(filepath.Join(f.dir, name), []byte(value), 0o600); err != nil {
			f.t.Fatal(err)
		}
	}
	var out strings.Builder
	status = settings.Main("ringkv", "test", slices.Concat([]string{"apply", "-yes", "-gateway", f.url, "-consul", f.url,
		"-rollout=web"}, f.settings, flags, []string{f.dir, "app/"}), &out, &out,
		func(args []string, out io.Writer) (func(context.Context) error, error) {
			run, err := start(args, out)
			return func(context.Context) error { return run(machine.With(ctx, f.Machine())) }, err
		})
	return status, f.hints() + out.String()
}

func (f *fleet) expectRollout(status int, text, value string, flags ...string) {
	f.t.Helper()
	if got, printed := f.rollOut(f.t.Context(), value, flags...); got != status || !strings.Contains(printed, text) {
		f.t.Fatalf("apply %v: status %d, want %d and %q:\n%s", flags, got, status, text, printed)
	}
}
