package consulkv

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// withCache returns the routes over f with a folder cache of so many bytes. The token "app" may
// read app/, except for app/secret, and lib/open.
func withCache(t *testing.T, f *clustertest.Store, bytes int64) (*httpapi.Router, *acltest.Consul) {
	t.Helper()
	r := newRouterWith(t, f, Options{}, config{cacheBytes: bytes})
	consul := acltest.NewConsul(map[string]acltest.Rules{"all": {"": consulacl.Write},
		"app": {"app/": consulacl.Write, "app/secret": "", "lib/open": consulacl.Read}})
	r.Access = acltest.Start(t, "none", consul)
	return r, consul
}

// The first list of a folder is streamed. The second one, and one that has waited, come from the
// cache if the folder fits.
func TestCachedListsAreTheSameAsStreamedOnes(t *testing.T) {
	tier.CI(t)
	for _, bytes := range []int64{1, 32 << 20} {
		synctest.Test(t, func(t *testing.T) {
			f := clustertest.NewStore(t)
			f.Fill("app/", "app/secret", "app/secret/a", "app/<b>", "lib/closed", "lib/open", "z")
			for i := range 3 {
				f.Fill(numbered(fmt.Sprint("app/", i, "/%04d"), 500)...)
			}
			r, _ := withCache(t, f, bytes)
			for _, path := range []string{"?recurse", "?keys", "?keys&separator=/", "app/?recurse&pretty",
				"app/?keys&separator=/", "app/1?keys&pretty", "lib/c?recurse", "none?keys"} {
				for _, token := range []string{"&token=all", "&token=app"} {
					time.Sleep(5 * time.Minute) // the cache forgets the folder
					want := do(r, "GET", path+token, "")
					index := want.Header().Get("X-Consul-Index")
					for _, again := range []string{"", "&wait=1m&index=" + index} {
						began := time.Now()
						got := do(r, "GET", path+token+again, "")
						got.Header().Del("Content-Length")
						want.Header().Del("Content-Length")
						if again != "" && path == "none?keys" { // the first index of an empty list is given out only once
							want.Header().Set("X-Consul-Index", fmt.Sprint(uint64(stillEmpty)))
						}
						if got.Code != want.Code || got.Body.String() != want.Body.String() ||
							fmt.Sprint(got.Header()) != fmt.Sprint(want.Header()) {
							t.Errorf("GET %s = %d %v %.99s\nwant %d %v %.99s", path+token+again, got.Code,
								got.Header(), got.Body, want.Code, want.Header(), want.Body)
						}
						if again != "" && time.Since(began) < time.Minute {
							t.Errorf("GET %s didn't wait", path+token+again)
						}
						if token == "&token=app" && strings.Contains(got.Body.String(), "secret") {
							t.Errorf("GET %s shows a secret", path+token+again)
						}
					}
				}
			}
		})
	}
}

func TestWaitingClientsShareOneRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill("app/a", "app/b", "app/secret")
		var reads atomic.Int64
		f.Before(func(clustertest.Op, string) error {
			reads.Add(1)
			return nil
		})
		r, _ := withCache(t, f, 1<<20)
		index := do(r, "GET", "app/?recurse&token=all", "").Header().Get("X-Consul-Index")
		var clients sync.WaitGroup
		for i := range 200 {
			token, want := "all", "app/a app/b app/c app/secret"
			if i%2 == 0 {
				token, want = "app", "app/a app/b app/c"
			}
			clients.Go(func() {
				w := do(r, "GET", "app/?recurse&token="+token+"&index="+index, "")
				if got := strings.Join(keysIn(t, w.Body.Bytes()), " "); got != want {
					t.Errorf("the token %s gets %s, want %s", token, got, want)
				}
			})
		}
		time.Sleep(time.Minute)
		before := reads.Load()
		f.Fill("app/c")
		if clients.Wait(); reads.Load()-before > 2 {
			t.Errorf("one change for 200 clients took %d reads, want a list and a value", reads.Load()-before)
		}
	})
}

func TestWaitingWithASeparator(t *testing.T) {
	for _, tt := range []struct{ token, method, key, want string }{
		{"all", "PUT", "new/a", `["app/","lib/","new/","top"]`},
		{"all", "PUT", "top", `["app/","lib/","top"]`},
		{"all", "DELETE", "lib/closed", `["app/","top"]`},
		{"all", "PUT", "app/b", ""},                   // neither a name nor a first key changes
		{"app", "PUT", "lib/open", `["app/","lib/"]`}, // behind a first key that it may not read
	} {
		synctest.Test(t, func(t *testing.T) {
			f := clustertest.NewStore(t)
			f.Fill("app/a", "lib/closed", "top")
			r, _ := withCache(t, f, 1<<20)
			c, path := newPipeClient(t, r), "?keys&separator=/&token="+tt.token
			index, woken := c.do("GET", path, "").index, make(chan answer)
			go func() { woken <- c.do("GET", path+"&index="+index, "") }()
			time.Sleep(time.Minute)
			c.do(tt.method, tt.key+"?token=all", "new")
			got := <-woken
			if woke := got.took < 2*time.Minute; got.took < time.Minute || woke != (tt.want != "") ||
				(woke && got.body != tt.want) {
				t.Errorf("%+v: got %+v", tt, got)
			}
		})
	}
}

// The cache has the folder, but that gives nobody a right, or an answer while the nodes have none.
func TestTheCacheAnswersNothingByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill("app/a")
		r, consul := withCache(t, f, 1<<20)
		c, path := newPipeClient(t, r), "app/?recurse&token=app"
		index, woken := c.do("GET", path, "").index, make(chan answer)
		go func() { woken <- c.do("GET", path+"&index="+index, "") }()
		time.Sleep(time.Minute)
		consul.Forget("app")
		f.Fill("app/a")
		if got := <-woken; got.status != http.StatusForbidden {
			t.Errorf("a deleted token gets %+v", got)
		}
		time.Sleep(time.Second)
		index = c.do("GET", "app/?recurse&token=all", "").index
		f.Before(func(clustertest.Op, string) error { return errDown })
		for _, wait := range []string{"", "&wait=1s&index=" + index} {
			if got := c.do("GET", "app/?recurse&token=all"+wait, ""); got.status != 500 {
				t.Errorf("without a quorum, GET %s = %+v, want 500", wait, got)
			}
		}
	})
}

// One read of the folder has waited 20 s for its turn. All others take no time.
func TestOneSlowReadDoesNotDelayTheNextChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill("app/a")
		var slow atomic.Bool
		f.Before(func(op clustertest.Op, _ string) error {
			if op == clustertest.List && slow.Swap(false) {
				time.Sleep(20 * time.Second)
			}
			return nil
		})
		r, _ := withCache(t, f, 1<<20)
		index := do(r, "GET", "app/?recurse&token=all", "").Header().Get("X-Consul-Index")
		slow.Store(true)
		var client sync.WaitGroup
		client.Go(func() { do(r, "GET", "app/?recurse&token=all&index="+index, "") })
		time.Sleep(21 * time.Second)
		f.Fill("app/b")
		began := time.Now()
		if client.Wait(); time.Since(began) > 2*time.Second {
			t.Errorf("the client hears of a change after %v", time.Since(began))
		}
	})
}

func TestWaitingWithASeparatorAndATokenSharesReads(t *testing.T) {
	for _, prefix := range []string{"app/x/", ""} { // all first keys are readable; one isn't
		synctest.Test(t, func(t *testing.T) {
			f := clustertest.NewStore(t)
			f.Fill("app/x/a/1", "app/x/b/1", "lib/closed")
			var lists atomic.Int64
			f.Before(func(op clustertest.Op, _ string) error {
				if op == clustertest.List {
					lists.Add(1)
					time.Sleep(time.Millisecond) // fake time
				}
				return nil
			})
			r, _ := withCache(t, f, 1<<20)
			path := prefix + "?keys&separator=/&token=app"
			index := do(r, "GET", path, "").Header().Get("X-Consul-Index")
			var clients sync.WaitGroup
			for range 200 {
				clients.Go(func() { do(r, "GET", path+"&index="+index, "") })
			}
			time.Sleep(time.Minute)
			f.Fill("app/x/c/1")
			if clients.Wait(); lists.Load() > 20 {
				t.Errorf("%s: one change for 200 clients took %d lists", path, lists.Load())
			}
		})
	}
}

func TestReadsOfAllFoldersAreBounded(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		const folders = 200
		f := clustertest.NewStore(t)
		for i := range folders {
			f.Fill(numbered(fmt.Sprint(i, "/%02d"), 10)...) // a folder reads two, and then the rest
		}
		var mu sync.Mutex // guards open and most
		open, most := 0, 0
		add := func(n int) {
			mu.Lock()
			defer mu.Unlock()
			open += n
			most = max(most, open)
		}
		f.Before(func(op clustertest.Op, _ string) error {
			if op == clustertest.Get {
				add(1)
				time.Sleep(time.Millisecond) // fake time
				add(-1)
			}
			return nil
		})
		f.OmitValues()
		r := newRouter(t, f, Options{})
		var clients sync.WaitGroup
		for i := range folders {
			clients.Go(func() { do(r, "GET", fmt.Sprint(i, "/?recurse&index=1"), "") })
		}
		if clients.Wait(); most != 512 {
			t.Errorf("%d folders read %d values at a time, want 512", folders, most)
		}
	})
}
