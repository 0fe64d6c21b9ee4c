package changecmd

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

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// besideOthers returns a shell behind a load balancer, which spreads the writes of a plan over two gateways. After each
// batch, another client at the same address calls write with the same gateway. dropsRun names a gateway that doesn't get
// the header of the run.
func besideOthers(s clitest.Shell, dropsRun string, write func(gateway string, n int64)) clitest.Shell {
	var batches atomic.Int64
	return through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if !clitest.IsBatch(r) || r.URL.Query().Has("dry-run") {
			forward.ServeHTTP(w, r)
			return
		}
		n := batches.Add(1)
		name := fmt.Sprint("g", 1+n%2)
		if name == dropsRun {
			r.Header.Del(record.RunHeader)
		}
		proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { // its clients count as local
			r.SetURL(&url.URL{Scheme: "http", Host: s.Address(s.T, name)})
		}}
		proxy.Transport = s.HTTP.Transport
		response := httptest.NewRecorder()
		proxy.ServeHTTP(response, r)
		write("http://"+s.Address(s.T, name), n)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	})
}

func TestAPrintedUndoSparesOtherWritersAtTheSameAddress(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		s := c.Shell()
		creating := func(folder string) func(string, int64) {
			return func(gateway string, n int64) {
				clitest.SendBy(t, c.HTTP, "PUT", fmt.Sprint(gateway, "/kv/", folder, "other", n), "", []byte("theirs"))
			}
		}
		expectTheirs := func(folder string) {
			t.Helper()
			if got := strings.Count(c.Expect(0, "", "ls", "-r", folder), "other"); got < 5 {
				t.Errorf("%s has %d of the other client's keys, want all", folder, got)
			}
		}
		for folder, dropsRun := range map[string]string{"marked/": "", "mixed/": "g2"} {
			s.ImportKeys(folder, 600)
			out := besideOthers(s, dropsRun, creating(folder)).Run(0, "600 of 600", "ringkv rm -r -yes -key-by-key "+folder)
			time.Sleep(time.Second) // the gateways store the names of writers in the background
			s.Run(0, `\tdelete\t0\t\w+/000\t127`, "ringkv log "+folder+"000")
			s.Run(0, `\n600 of 600 keys changed`, undoKeyByKey(out))
			expectTheirs(folder)
		}

		s.ImportKeys("from/", 600)
		out := besideOthers(s, "", creating("copy/")).Run(0, "600 of 600", "ringkv cp -r -yes -key-by-key from/ copy/")
		s.Run(0, "\n600 of 600 keys changed", undoKeyByKey(out))
		expectTheirs("copy/")

		out = besideOthers(s, "g2", creating("shared/")).Run(0, "600 of 600", "ringkv cp -r -yes -key-by-key from/ shared/")
		s.Run(1, "nothing was changed: another client with the same address", undoKeyByKey(out))
		expectTheirs("shared/")

		out = besideOthers(s, "g2", func(string, int64) {}).Run(0, "600 of 600", "ringkv mv -r -yes -key-by-key from/ alone/")
		s.Run(0, "\n1200 of 1200 keys changed", undoKeyByKey(out))
	})
}

func TestAPrintedUndoHasTheWritesWhoseOutcomeWasUnknown(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		before := s.ImportKeys("a/", 300)
		user, requests := s, new(atomic.Int64)
		interrupted, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		user.Interrupted = interrupted
		out := through(user, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if r.URL.Query().Has("dry-run") || requests.Add(1) <= 2 {
				forward.ServeHTTP(w, r)
				return
			}
			forward.ServeHTTP(httptest.NewRecorder(), r)
			interrupt()
			panic(http.ErrAbortHandler)
		}).Run(1, "and perhaps up to", "ringkv rm -r -yes -key-by-key a/")
		s.Run(0, "keys changed", undoKeyByKey(out))
		s.ExpectKeys("a/", before)
	})
}

func TestTheUndoOfRmIsNotThatOfALaterDeletion(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		c.Put("/kv/a", "", []byte("first"))
		proxy, once := c.Proxy(), new(atomic.Bool)
		gateway := c.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/log/") && !once.Swap(true) {
				c.Put("/kv/a", "", []byte("theirs"))
				c.Send("DELETE", "/kv/a", "", nil)
			}
			proxy.ServeHTTP(w, r)
		}))
		undo := strings.Fields(c.Expect(0, "ringkv undo", "rm", "-q", "-gateway", gateway, "a"))
		c.Expect(0, "", append([]string{"undo", "-yes"}, undo[2:]...)...)
		c.Expect(0, "first", "get", "a")
	})
}
