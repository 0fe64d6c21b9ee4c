package backupcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	library "ringkv/gateway/client"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/membership"
	"ringkv/integration/harness/load"
	"ringkv/integration/inprocess"
)

// rebuild loses all disks, and takes the steps of the disaster recovery up to the restore.
func rebuild(c clitest.Cluster) {
	c.T.Helper()
	loseDisks(c)
	deleteInConsul(c, membership.Key(clitest.NodeService))
	startAgain(c)
}

func loseDisks(c clitest.Cluster) {
	c.Kill(c.T, c.Nodes()...)
	for _, id := range c.Nodes() {
		c.Wipe(c.T, id)
	}
}

func deleteInConsul(c clitest.Cluster, prefix string) {
	c.T.Helper()
	if _, err := c.ConsulClient(c.T, inprocess.ConsulAddress).KV().DeleteTree(prefix, nil); err != nil {
		c.T.Fatal(err)
	}
}

// startAgain stops the gateways, so that only keys in Consul tell of the earlier cluster. Then it starts all programs.
func startAgain(c clitest.Cluster) {
	c.T.Helper()
	for _, name := range c.Gateways() {
		c.Stop(c.T, name)
	}
	for _, name := range slices.Concat(c.Gateways(), c.Nodes()) {
		c.Start(c.T, name)
	}
	c.WaitWhole(c.T)
}

// expectClosed checks that the programs reject the routes of keys with an error that clients retry.
func expectClosed(c clitest.Cluster, programs ...string) {
	c.T.Helper()
	now := time.Now().UTC().Format(time.RFC3339)
	common := []string{"GET /kv/app/0", "GET /kv/app/0?stale", "PUT /kv/app/0 x", "DELETE /kv/app/0", "GET /list/app/",
		"GET /export", "GET /du", `POST /import {"key":"app/0","value":"x"}`, "GET /v1/kv/app/0", "GET /v1/kv/app/?recurse&stale",
		"GET /v1/kv/?keys", "GET /v1/kv/app/?recurse&index=5", "PUT /v1/kv/app/0?cas=0 x", "DELETE /v1/kv/app/?recurse",
		"PUT /v1/kv/app/lock?acquire=a0000000-0000-4000-8000-000000000001", `PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"app/"}}]`}
	ofGateways := []string{"GET /watch/app/", "GET /watch/app/?paged", "GET /log/app/", "GET /at/" + now + "/kv/app/0",
		"GET /at/" + now + "/v1/kv/app/?recurse", "GET /at/" + now + "/export", "GET /cut", "GET /locks", "GET /mirrors",
		"GET /as/web-1/v1/kv/app/?recurse", `POST /apply/ {"keys":[{"key":"app/0","value":"x"}]}`}
	for _, name := range programs {
		requests := slices.Concat(common, ofGateways)
		if strings.HasPrefix(name, "n") {
			requests = slices.Concat(common, []string{"GET /local/app/0", "GET /past/?prefix=app/"})
		}
		for _, request := range requests {
			words := append(strings.SplitN(request, " ", 3), "")
			r := c.Client.Do(c.T.Context(), words[0], c.Address(c.T, name), words[1], &words[2])
			want := http.StatusServiceUnavailable
			if strings.Contains(words[1], "/v1/") {
				want = http.StatusInternalServerError
			}
			if r.Status != want || !strings.Contains(r.Text, "ringkv restore PLACE") {
				c.T.Errorf("%s at %s = %.300v, want %d and the next step", request, name, r, want)
			}
		}
	}
}

// expectSessionsWork checks that a client on another machine still reaches Consul's sessions through the gateway.
func expectSessionsWork(c clitest.Cluster) {
	c.T.Helper()
	request, _ := http.NewRequestWithContext(c.T.Context(), "PUT", "http://"+c.Addr+"/v1/session/renew/unknown", nil)
	request.Header.Set("X-Forwarded-For", "10.0.0.7")
	resp, err := c.HTTP.Do(request)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); strings.Contains(string(text), "rebuilt") {
		c.T.Errorf("the renewal of a session = %d %s", resp.StatusCode, text)
	}
}

// useMeanwhile has clients of both APIs read and watch app/ at some programs. The result stops them, and checks that they
// have seen only the keys of want.
func useMeanwhile(c clitest.Cluster, want inprocess.Keys, programs ...string) (check func()) {
	ctx, cancel := context.WithCancel(c.T.Context())
	var clients sync.WaitGroup
	c.T.Cleanup(clients.Wait)
	var watchers []*inprocess.FolderWatcher
	for _, name := range programs {
		watchers = append(watchers, c.WatchFolder(c.T, name, "app/"))
		addr := c.Address(c.T, name)
		for _, path := range []string{"/v1/kv/app/0", "/v1/kv/app/?keys", "/kv/app/0"} {
			clients.Go(func() {
				for ; ctx.Err() == nil; poll.Pause(ctx, 100*time.Millisecond) {
					if r := c.Client.Do(ctx, "GET", addr, path, nil); r.Status == http.StatusNotFound {
						c.T.Errorf("GET %s at %s = %v", path, name, r)
						return
					}
				}
			})
		}
	}
	clients.Go(func() {
		err := (&library.Client{Address: c.Addr, HTTP: c.HTTP}).Watch(ctx, "app/", func(keys map[string]library.Entry) error {
			if len(keys) != len(want) {
				return fmt.Errorf("it has seen %d keys", len(keys))
			}
			return nil
		})
		if ctx.Err() == nil {
			c.T.Errorf("Watch has ended: %v", err)
		}
	})
	time.Sleep(time.Second)
	return func() {
		c.T.Helper()
		time.Sleep(time.Second)
		cancel()
		clients.Wait()
		for _, w := range watchers {
			w.Await(c.T, want)
			w.ExpectOnly(c.T, want)
		}
	}
}

// failingImports returns the address of a proxy for the gateway, which rejects all requests to /import but the first.
func failingImports(c clitest.Cluster) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.Addr})
	proxy.Transport = c.HTTP.Transport
	var imports atomic.Int32
	return c.Serve(c.T, "s1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/import" && imports.Add(1) > 1 {
			http.Error(w, "no", http.StatusForbidden)
			return
		}
		r.Host = c.Addr
		proxy.ServeHTTP(w, r)
	}))
}

func TestARebuiltClusterServesNothingUntilItIsRestored(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		keys, place := inprocess.NumberedKeys("app/", 5, "saved"), t.TempDir()
		c.Store(t, "g1", keys)
		c.Expect(0, "", "put", "web/a", "saved")
		c.Expect(0, "", "backup", place)
		check := useMeanwhile(c, keys, "g1", "n1")
		rebuild(c)
		time.Sleep(15 * time.Second) // for the new nodes to update their marks
		rebuild(c)                   // a cluster that has stored nothing must leave a trace, too

		expectClosed(c, "g1", "n1")
		c.Expect(2, "run `ringkv restore PLACE`", "status")
		c.WaitReady(t, "g1") // load balancers have to pass the restore on
		expectSessionsWork(c)
		files := filesOfKind(place, "")
		c.Expect(1, "ringkv restore PLACE", "backup", place)
		if now := filesOfKind(place, ""); !slices.Equal(now, files) {
			t.Errorf("the backup of a closed cluster has changed the files %v to %v", files, now)
		}

		c.Expect(0, "6 keys would be stored", "restore", "-dry-run", place)
		c.Expect(0, "stays closed", "restore", "-only", "web/", place)
		time.Sleep(2 * time.Second)
		halfRestored := time.Now().Format(time.RFC3339)
		c.Restart(t, "g2")
		c.Restart(t, "n2")
		c.WaitWhole(t)
		expectClosed(c, "g2", "n2")

		if status, _, errs := c.Ringkv("restore", place); status != 0 || !strings.Contains(errs, "open to clients") ||
			strings.Contains(errs, "undo") {
			t.Fatalf("the restore ends with %d, want an open cluster and no undo command: %s", status, errs)
		}
		c.ExpectKeys(t, "g1", "app/", keys)
		check()
		c.ExpectKeys(t, "g2", "app/", keys)
		c.Expect(0, "", "status")

		for _, at := range []string{halfRestored, "24h"} {
			for _, command := range []string{"get -at %s app/0", "get -r -at %s app/", "diff -since %s app/",
				"undo -yes -to %s app/", "undo -yes -to %s app/0", "log -exit-if-no 10 -since %s app/typo"} {
				c.Expect(1, "history", strings.Fields(fmt.Sprintf(command, at))...)
			}
		}
		c.ExpectKeys(t, "g1", "app/", keys)
		c.Expect(0, "saved", "get", "-at", time.Now().Format(time.RFC3339Nano), "app/0")
		c.Expect(0, "of one moment", "backup", place)
	})
}

func TestAnIncompleteRestoreLeavesTheClusterClosed(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		first, second := t.TempDir(), t.TempDir()
		c.Expect(0, "", "put", "app/0", "first")
		c.Expect(0, "", "backup", first)
		c.Expect(0, "", "put", "app/0", "second")
		var lines []byte
		keys := inprocess.NumberedKeys("big/", 1100, strings.Repeat("v", 2000))
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			line, _ := json.Marshal(map[string]string{"key": key, "value": keys[key]})
			lines = append(append(lines, line...), '\n')
		}
		c.Send("POST", "/import", "application/x-ndjson", lines)
		c.Expect(0, "", "backup", second)

		rebuild(c)
		c.Expect(1, "stays closed", "restore", "-gateway", failingImports(c), second)
		expectClosed(c, "g1")
		c.Expect(0, "open to clients", "restore", "-gateway", c.Address(t, "n1"), second)
		time.Sleep(time.Second)
		c.ExpectKeys(t, "g1", "big/", keys)

		rebuild(c)
		c.Expect(0, "stays closed", "restore", "-only", "app/0", second)
		c.Expect(0, "stays closed", "restore", "-only", "big/1", second)
		c.Expect(1, "the restore is incomplete", "restore", "-exit-if-no", "0", first)
		c.Expect(1, "keys that aren't in the backup", "restore", "-replace", first)
		expectClosed(c, "g1")
		c.Expect(0, "open to clients", "restore", "-replace", "-delete", "-yes", first)
		c.ExpectKeys(t, "g1", "", inprocess.Keys{"app/0": "first"})
	})
}

// Neither the loss of Consul's data nor an old snapshot of it opens a closed cluster, or closes an open one.
func TestARebuiltClusterAndALostConsul(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "open already", "restore", "-open")
		c.Expect(0, "", "put", "app/0", "lost")
		loseDisks(c)
		c.Consul.Empty()
		time.Sleep(time.Minute) // only the gateways remember the cluster, and register again
		c.Start(t, "n1")
		c.ClusterOf(t, "n1")
		c.Restart(t, "g1")
		c.Restart(t, "g2")
		c.WaitWhole(t)
		expectClosed(c, "g1")

		c.Consul.Empty()
		c.Restart(t, "g1")
		c.WaitWhole(t)
		expectClosed(c, "g1", "n1")

		closed := c.StoredPlacement(t)
		c.Expect(2, "takes no PLACE", "restore", "-open", t.TempDir())
		c.Expect(0, "open to clients now", "restore", "-open")
		c.Expect(0, "", "put", "app/0", "new")

		c.Cut(t, "n1", "consul")
		c.Client.Do(t.Context(), "PUT", inprocess.ConsulAddress, "/v1/kv/"+membership.Key(clitest.NodeService), &closed)
		for range 2 { // a gateway goes back to an earlier generation that stays in Consul
			time.Sleep(time.Minute)
			c.ExpectKeys(t, "g2", "", inprocess.Keys{"app/0": "new"})
		}
		c.Heal(t, "n1", "consul")
		c.Restart(t, "g1")
		load.Eventually(t, 5*time.Minute, "a gateway that has started from the snapshot serves", func() error {
			if r := c.Client.Get(t.Context(), c.Addr, "app/0"); r.Status != http.StatusOK {
				return fmt.Errorf("the response is %v", r)
			}
			return nil
		})
	})
}

func TestAClusterWithoutATraceInConsulIsOpen(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "app/0", "lost")
		time.Sleep(time.Second)
		loseDisks(c)
		deleteInConsul(c, "ringkv/"+clitest.NodeService+"/")
		for _, key := range []string{"ringkv/" + clitest.NodeService + "/", "ringkv/" + clitest.NodeService + "-staging/marks/n1"} {
			if r := c.Client.Do(t.Context(), "PUT", inprocess.ConsulAddress, "/v1/kv/"+key, nil); r.Status != http.StatusOK {
				t.Fatal(r)
			}
		}
		other := &api.AgentServiceRegistration{ID: "other", Name: "ringkv-gateway", Meta: map[string]string{"cluster": "ringkv:1"}}
		if err := c.ConsulClient(t, inprocess.ConsulAddress).Agent().ServiceRegister(other); err != nil {
			t.Fatal(err)
		}
		startAgain(c)
		c.Expect(0, "", "put", "app/0", "new")
	})
}

// The status advises this for nodes that won't return. Gateways keep running, and so do the requests that wait in them.
func TestTheRemovalOfAllNodesClosesTheCluster(t *testing.T) {
	for _, flags := range [][]string{nil, {"-from-consul", "app/"}} {
		clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: flags}, func(t *testing.T, c clitest.Cluster) {
			keys, place := inprocess.NumberedKeys("app/", 5, "saved"), t.TempDir()
			if flags != nil {
				c.Expect(0, "", "adopt", "-yes", "app/")
			}
			c.Store(t, "g1", keys)
			c.Expect(0, "", "backup", place)
			check := useMeanwhile(c, keys, "g1")
			loseDisks(c)
			c.Start(t, "n1")
			time.Sleep(10 * time.Second)
			if out, err := c.Operate(t, "n1", "remove", "-yes", "-accept-loss", "n1"); err != nil || !strings.Contains(out, "ringkv restore") {
				t.Fatalf("kvnode remove: %v\n%s", err, out)
			}
			c.WaitWhole(t)
			time.Sleep(10 * time.Second)
			expectClosed(c, "g1")
			c.Expect(0, "open to clients", "restore", place)
			check()
		})
	}
}

// A folder that the backup doesn't have stays closed by itself, with the same kind of error.
func TestARebuiltClusterWithAdoptedFolders(t *testing.T) {
	options := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "*"}}
	clitest.WithCluster(t, options, func(t *testing.T, c clitest.Cluster) {
		keys, place := inprocess.NumberedKeys("app/", 5, "saved"), t.TempDir()
		c.Expect(0, "", "adopt", "-yes", "app/")
		c.Store(t, "g1", keys)
		c.Expect(0, "", "adopt", "-yes", "again/")
		c.Expect(0, "", "put", "again/a", "saved")
		c.Expect(0, "", "backup", place)
		c.Expect(0, "", "release", "-yes", "again/")
		c.Expect(0, "", "adopt", "-yes", "again/")
		c.Expect(0, "", "adopt", "-yes", "late/")
		check := useMeanwhile(c, keys, "g1")
		rebuild(c)
		expectClosed(c, "g1", "n1")
		c.Expect(2, "run `ringkv restore PLACE`", "status")
		c.Expect(1, "unknown", "folders")
		c.Expect(1, "ringkv restore PLACE", "adopt", "-yes", "web/")

		c.Expect(1, "keys whose owner is unknown are missing", "restore", place)
		c.Expect(0, "", "adopt", "-yes", "-no-copy", "again/")
		expectClosed(c, "g1")
		c.Expect(0, "open to clients", "restore", place)
		c.ExpectKeys(t, "g1", "again/", inprocess.Keys{"again/a": "saved"})
		check()
		if r := c.Client.Do(t.Context(), "GET", c.Addr, "/watch/late/", nil); r.Status != http.StatusServiceUnavailable {
			t.Errorf("the stream of a folder of unknown owner = %v, want 503", r)
		}
		c.Expect(0, "", "adopt", "-yes", "-no-copy", "late/")
		c.Expect(0, "", "status")
	})
}

func TestAFailedRequestDoesNotPassForAnOpenCluster(t *testing.T) {
	for _, c := range []struct {
		response, status int
		body, says       string
	}{
		{http.StatusUnauthorized, 1, "log in at the proxy", "401"},
		{http.StatusForbidden, 0, `{"error":"forbidden"}`, "open already"},
	} {
		clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
			s.Answering("/kv/.ringkv/folders", func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.response)
				_, _ = io.WriteString(w, c.body)
			}).Run(c.status, c.says, "ringkv restore -open")
		})
	}
}
