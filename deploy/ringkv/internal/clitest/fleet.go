package clitest

import (
	"context"
	"encoding/json"
	"fmt"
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

	"ringkv/hashring/base/machine"
	"ringkv/hashring/base/poll"
	"ringkv/integration/inprocess"
)

// RolloutCluster has one gateway for the command and one machine, and another for the other machines.
var RolloutCluster = inprocess.Options{Static: true, Nodes: 1, Replicas: 1, Gateways: 2,
	NodeArgs: []string{"-store", "memory"}}

// A Fleet is three machines of the service web that watch the key app/pool, and their checks in Consul. A machine fails
// while it has the value "bad". The command reaches Consul and its gateway through the fleet, which can interfere.
type Fleet struct {
	Cluster
	url, Dir   string
	Settings   []string // the flags of each rollout
	StopSecond func()   // ends the client of web-2

	Mu        sync.Mutex  // guards what follows
	Values    [3][]string // the values that each machine has had
	intercept func(r *http.Request, serve func())
	Edit      func(http.Header, []*api.ServiceEntry) []*api.ServiceEntry
}

func NewFleet(c Cluster) *Fleet {
	f := &Fleet{Cluster: c, Dir: c.T.TempDir(), Settings: []string{"-waves=1,2", "-hold=1s", "-grace=5s"}}
	f.url = c.Listen(9000, f)
	var machines sync.WaitGroup
	c.T.Cleanup(machines.Wait)
	f.Reset()
	for i, gateway := range []string{"g2", "g1", "g2"} {
		kv := c.ConsulClient(c.T, fmt.Sprintf("http://%s/as/WEB-%d", c.Address(c.T, gateway), i+1)).KV()
		ctx := c.T.Context()
		if i == 1 {
			ctx, f.StopSecond = context.WithCancel(ctx)
		}
		machines.Go(func() { f.watch(ctx, i, kv) })
	}
	time.Sleep(time.Second)
	return f
}

// watch is one machine. The second one lists the folder, and the others read the key.
func (f *Fleet) watch(ctx context.Context, i int, kv *api.KV) {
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
			f.T.Errorf("the index of web-%d has fallen from %d to %d", i+1, index, meta.LastIndex)
		}
		index = meta.LastIndex
		f.Mu.Lock()
		f.Values[i] = slices.Compact(append(f.Values[i], string(pairs[0].Value)))
		f.Mu.Unlock()
	}
}

// Reset stores the old values, and forgets what the machines had before.
func (f *Fleet) Reset() {
	f.Put("/kv/app/pool", "", []byte("old"))
	f.Put("/kv/app/second", "", []byte("old"))
	time.Sleep(time.Second)
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.intercept, f.Edit = nil, nil
	for i, had := range f.Values {
		f.Values[i] = had[max(0, len(had)-1):]
	}
}

// Had returns the values of each machine, such as "[[old bad old] [old] [old]]".
func (f *Fleet) Had() string {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return fmt.Sprint(f.Values)
}

func (f *Fleet) ExpectHad(want string) {
	f.T.Helper()
	if time.Sleep(time.Second); f.Had() != want {
		f.T.Fatalf("the machines have had %s, want %s", f.Had(), want)
	}
}

// Interfere has intercept called for each request of the command. Unless it calls serve, the connection is cut.
func (f *Fleet) Interfere(intercept func(r *http.Request, serve func())) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.intercept = intercept
}

func IsForConsul(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/v1/health/") }

func (f *Fleet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.Mu.Lock()
	intercept := f.intercept
	f.Mu.Unlock()
	response, served := httptest.NewRecorder(), false
	serve := func() {
		served = true
		if IsForConsul(r) {
			f.serveChecks(response)
			return
		}
		proxy := f.Proxy().(*httputil.ReverseProxy)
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

func (f *Fleet) serveChecks(w http.ResponseWriter) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	var entries []*api.ServiceEntry
	for i, had := range slices.Backward(f.Values[:]) {
		check := &api.HealthCheck{Name: "http", ServiceID: "web", Status: api.HealthWarning}
		if had[len(had)-1] == "bad" {
			check.Status, check.Output = api.HealthCritical, "refused\x1b[2J"
		}
		entries = append(entries,
			&api.ServiceEntry{Node: &api.Node{Node: fmt.Sprint("web-", i+1)}, Checks: api.HealthChecks{check}})
	}
	if f.Edit != nil {
		entries = f.Edit(w.Header(), entries)
	}
	w.Header().Set("X-Consul-Index", "1")
	w.Header().Set("X-Consul-LastContact", "0")
	_ = json.NewEncoder(w).Encode(entries)
}

// RollOut gives two keys a value, in one wave of one machine and another of two. The end of ctx is Ctrl-C.
func (f *Fleet) RollOut(ctx context.Context, value string, flags ...string) (status int, printed string) {
	for _, name := range []string{"pool", "second"} {
		if err := os.WriteFile(filepath.Join(f.Dir, name), []byte(value), 0o600); err != nil {
			f.T.Fatal(err)
		}
	}
	var out strings.Builder
	args := slices.Concat([]string{"apply", "-yes", "-gateway", f.url, "-consul", f.url, "-rollout=web"}, f.Settings, flags,
		[]string{f.Dir, "app/"})
	status = ExitStatus(machine.With(ctx, f.Machine()), ProgramOf(f.T), args, &out, &out)
	return status, f.Hints() + out.String()
}

func (f *Fleet) ExpectRollout(status int, text, value string, flags ...string) {
	f.T.Helper()
	if got, printed := f.RollOut(f.T.Context(), value, flags...); got != status || !strings.Contains(printed, text) {
		f.T.Fatalf("apply %v: status %d, want %d and %q:\n%s", flags, got, status, text, printed)
	}
}
