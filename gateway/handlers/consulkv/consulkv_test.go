package consulkv

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/base/limits"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/kvtest"
	"ringkv/integration/harness/tier"
)

// A config has the settings of a gateway that aren't in Options. Zero fields mean those of a small one.
type config struct {
	httpapi.Limits
	store      kv.Coordinator // stands in for the store in all but watches and /kv/
	cacheBytes int64
	reached    *limits.Set // gets the limits that are reached
}

// newRouter returns the routes over s, with those of /kv/.
func newRouter(t testing.TB, s *clustertest.Store, o Options) *httpapi.Router {
	return newRouterWith(t, s, o, config{})
}

// newRouterOn is newRouter with a stand-in for s: see config.store.
func newRouterOn(t testing.TB, s *clustertest.Store, standIn kv.Coordinator, o Options) *httpapi.Router {
	return newRouterWith(t, s, o, config{store: standIn})
}

func newRouterWith(t testing.TB, s *clustertest.Store, o Options, c config) *httpapi.Router {
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	r.Limits = c.reached
	httpapi.MountKV(r, authz.NewStore(s),
		httpapi.Limits{MaxValue: cmp.Or(c.MaxValue, 1<<20), MaxInflight: cmp.Or(c.MaxInflight, 64<<20)})
	watcher := newWatcher(t, s, c.cacheBytes)
	if o.Datacenter == nil {
		o.Datacenter = func() string { return "dc1" }
	}
	Mount(r, authz.NewConsulStore(cmp.Or(c.store, kv.Coordinator(s))), authz.NewWatcher(watcher, watcher), o)
	return r
}

// allInRingkv is the Migration of a gateway that has no folder in Consul.
type allInRingkv struct{}

func (allInRingkv) ServeKV(w http.ResponseWriter, r *http.Request, _ string, local httpapi.Handler) error {
	return local(w, r)
}

func (allInRingkv) ServeTxn(w http.ResponseWriter, r *http.Request, _ []byte, _ api.TxnOps, local httpapi.Handler) error {
	return local(w, r)
}

func (allInRingkv) Fence(_ context.Context, t coordinator.Transaction) coordinator.Transaction {
	return t
}
func (allInRingkv) FenceTree(_ context.Context, _ string, t coordinator.TreeDeletion) coordinator.TreeDeletion {
	return t
}
func (allInRingkv) CheckAcquire(*http.Request, string, string) error { return nil }
func (allInRingkv) CheckWritten(context.Context, string, bool) error { return nil }

func newWatcher(t testing.TB, s *clustertest.Store, cacheBytes int64) *watch.Watcher {
	w := watch.New(watch.Options{Store: s, View: s.Cluster.View, Peers: s.Cluster, CacheBytes: cacheBytes})
	t.Cleanup(w.Close)
	return w
}

// serve serves h as a gateway does, until the test ends, and returns its address.
func serve(t *testing.T, h http.Handler) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := httpapi.NewServer(h, slog.New(slog.DiscardHandler))
	ended := make(chan error, 1)
	go func() {
		ended <- httpapi.ServeWithin(server, l, httpapi.Capacity{Conns: 1000, Files: limits.MaxFiles()})
	}()
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		<-ended
	})
	return l.Addr().String()
}

func TestAnswersAreThoseOfConsul(t *testing.T) {
	consul := consultest.StartDurable(t)
	ringkv := serve(t, newRouter(t, clustertest.NewStore(t), Options{Datacenter: DatacenterOf(consul.Client)}))
	kvtest.Run(t, consul.Addr, ringkv)
	kvtest.RunTable(t, randomPaths(), consul.Addr, ringkv)
	kvtest.RunTable(t, kvtest.RandomTransactions(200), consul.Addr, ringkv)
}

func TestAnswersAreThoseThatWereRecorded(t *testing.T) {
	tier.CI(t)
	ringkv := serve(t, newRouter(t, clustertest.NewStore(t), Options{}))
	kvtest.Run(t, "", ringkv)
	kvtest.RunTable(t, randomPaths(), "", ringkv)
}

// randomPaths writes to the paths that were recorded, and reads all keys in the end. The paths are made of what cleaning
// and checks look at, and of what hides it.
func randomPaths() string {
	pieces := []string{"a", "b", "/", "/", "//", ".", "..", "...", "%2F", "%2f", "%2E", "%2e%2E",
		"%20", "+", "%25", "%252E", "%2520", "%252F", "%25zz", "%C3%A9", "%00", "%7F", "%C2%A0",
		"%EF%BF%BD", "%E2%80%8B", "~", ";", "=", "@", "!", "%3F", "%23", "%5C", "%3C"}
	random := rand.New(rand.NewPCG(1, 0))
	var table strings.Builder
	table.WriteString("== random paths\n")
	for i := range 3000 {
		path := ""
		for range 1 + random.IntN(6) {
			path += pieces[random.IntN(len(pieces))]
		}
		// requests.txt has the names that only ringkv takes. Here they would change the list at the end.
		name, _ := url.PathUnescape(path) // all pieces are valid
		if key := httpapi.CleanPath(name); keyname.ValidateAsConsul(key) == nil || strings.HasPrefix(key+"/", "../") {
			fmt.Fprintf(&table, "PUT /v1/kv/%s < %d\n", path, i)
		}
	}
	table.WriteString("GET /v1/kv/?recurse\n")
	return table.String()
}

// serveWithACLs returns the address of a gateway that asks consul, with the rules of the packaged policies that concern that.
func serveWithACLs(t *testing.T, consul *consultest.Agent) (addr string, _ *consulacl.Control) {
	own := consul.Grant(`acl = "read" agent_prefix "" { policy = "read" }`).SecretID
	o := consulacl.Options{Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(), Placement: "placement"}
	config := api.DefaultConfig()
	config.Address = consul.Addr
	var err error
	if o.Consul, err = consulacl.NewConsul(config, func() string { return own }); err == nil {
		err = o.Trust.Set("none")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	r := newRouter(t, clustertest.NewStore(t), Options{})
	r.Access = consulacl.New(o)
	var running sync.WaitGroup
	running.Go(func() { _ = r.Access.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return serve(t, r), r.Access
}

func TestRightsAreThoseOfConsul(t *testing.T) {
	consul := consultest.StartACL(t)
	gateway, _ := serveWithACLs(t, consul)
	kvtest.RunRights(t, consul, gateway)
}

// The gateway applies the rules itself, so this decides who sees secrets.
func TestRandomTokensHaveTheRightsThatConsulGivesThem(t *testing.T) {
	tier.CI(t)
	for i, defaultPolicy := range []string{"deny", "allow"} {
		for j, hasListPolicy := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, list policy %v", defaultPolicy, hasListPolicy), func(t *testing.T) {
				t.Parallel()
				consul := consultest.StartACLWith(t,
					fmt.Sprintf(`acl { default_policy = %q, enable_key_list_policy = %v }`, defaultPolicy, hasListPolicy))
				gateway, access := serveWithACLs(t, consul)
				random := rand.New(rand.NewPCG(tier.Seed(t), uint64(2*i+j)))
				kvtest.RunRandomRights(t, consul, gateway, random, tier.UnderRace(5, 25))
				if why := access.Status().KeyByKey; why != "" {
					t.Errorf("Consul was asked about each key, so the comparison proves nothing: %s", why)
				}
			})
		}
	}
}
