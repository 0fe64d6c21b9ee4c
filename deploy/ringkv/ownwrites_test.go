package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// besideOthers returns a shell behind a load balancer, which spreads the writes of a plan over two gateways. After each
// batch, another client at the same address calls write with the same gateway. dropsRun names a gateway that doesn't get
// the header of the run.
func (s clusterShell) besideOthers(dropsRun string, write func(gateway string, n int64)) clusterShell {
	var batches atomic.Int64
	return s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if !isBatch(r) || r.URL.Query().Has("dry-run") {
			forward.ServeHTTP(w, r)
			return
		}
		n := batches.Add(1)
		name := fmt.Sprint("g", 1+n%2)
		if name == dropsRun {
			r.Header.Del(record.RunHeader)
		}
		proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { // its clients count as local
			r.SetURL(&url.URL{Scheme: "http", Host: s.Address(s.t, name)})
		}}
		proxy.Transport = s.http.Transport
		response := httptest.NewRecorder()
		proxy.ServeHTTP(response, r)
		write("http://"+s.Address(s.t, name), n)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	})
}

func TestAPrintedUndoSparesOtherWritersAtTheSameAddress(t *testing.T) {
	tier.CI(t)
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, Gateways: 2}, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		s := clusterShell{testCluster: c, interrupted: t.Context(), proxies: new(0)}
		creating := func(folder string) func(string, int64) {
			return func(gateway string, n int64) {
				sendBy(t, c.http, "PUT", fmt.Sprint(gateway, "/kv/", folder, "other", n), "", []byte("theirs"))
			}
		}
		expectTheirs := func(folder string) {
			t.Helper()
			if got := strings.Count(c.expect(0, "", "ls", "-r", folder), "other"); got < 5 {
				t.Errorf("%s has %d of the other client's keys, want all", folder, got)
			}
		}
		for folder, dropsRun := range map[string]string{"marked/": "", "mixed/": "g2"} {
			s.importKeys(folder, 600)
			out := s.besideOthers(dropsRun, creating(folder)).run(0, "600 of 600", "ringkv rm -r -yes -key-by-key "+folder)
			time.Sleep(time.Second) // the gateways store the names of writers in the background
			s.run(0, `\tdelete\t0\t\w+/000\t127`, "ringkv log "+folder+"000")
			s.run(0, `\n600 of 600 keys changed`, undoKeyByKey(out))
			expectTheirs(folder)
		}

		s.importKeys("from/", 600)
		out := s.besideOthers("", creating("copy/")).run(0, "600 of 600", "ringkv cp -r -yes -key-by-key from/ copy/")
		s.run(0, "\n600 of 600 keys changed", undoKeyByKey(out))
		expectTheirs("copy/")

		out = s.besideOthers("g2", creating("shared/")).run(0, "600 of 600", "ringkv cp -r -yes -key-by-key from/ shared/")
		s.run(1, "nothing was changed: another client with the same address", undoKeyByKey(out))
		expectTheirs("shared/")

		out = s.besideOthers("g2", func(string, int64) {}).run(0, "600 of 600", "ringkv mv -r -yes -key-by-key from/ alone/")
		s.run(0, "\n1200 of 1200 keys changed", undoKeyByKey(out))
	})
}

func TestAPrintedUndoHasTheWritesWhoseOutcomeWasUnknown(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		before := s.importKeys("a/", 300)
		user, requests := s, new(atomic.Int64)
		interrupted, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		user.interrupted = interrupted
		out := user.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if r.URL.Query().Has("dry-run") || requests.Add(1) <= 2 {
				forward.ServeHTTP(w, r)
				return
			}
			forward.ServeHTTP(httptest.NewRecorder(), r)
			interrupt()
			panic(http.ErrAbortHandler)
		}).run(1, "and perhaps up to", "ringkv rm -r -yes -key-by-key a/")
		s.run(0, "keys changed", undoKeyByKey(out))
		s.expectKeys("a/", before)
	})
}

func TestTheUndoOfRmIsNotThatOfALaterDeletion(t *testing.T) {
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		c.put("/kv/a", "", []byte("first"))
		proxy, once := c.proxy(), new(atomic.Bool)
		gateway := c.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/log/") && !once.Swap(true) {
				c.put("/kv/a", "", []byte("theirs"))
				c.send("DELETE", "/kv/a", "", nil)
			}
			proxy.ServeHTTP(w, r)
		}))
		undo := strings.Fields(c.expect(0, "ringkv undo", "rm", "-q", "-gateway", gateway, "a"))
		c.expect(0, "", append([]string{"undo", "-yes"}, undo[2:]...)...)
		c.expect(0, "first", "get", "a")
	})
}
