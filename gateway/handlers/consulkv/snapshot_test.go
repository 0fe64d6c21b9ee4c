package consulkv

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// beforeCall has do called before the nth call of one kind, a moment after the call before it.
func beforeCall(f *clustertest.Store, kind clustertest.Op, n int64, do func()) (calls *atomic.Int64) {
	calls = new(atomic.Int64)
	f.Before(func(op clustertest.Op, _ string) error {
		if op == kind && calls.Add(1) == n {
			time.Sleep(time.Millisecond) // fake time
			do()
		}
		return nil
	})
	return calls
}

// flaggedIn returns the keys of a ?recurse list whose flags aren't 0.
func flaggedIn(t *testing.T, w *httptest.ResponseRecorder) (flagged []string) {
	t.Helper()
	var entries []struct {
		Key   string
		Flags uint64
	}
	if err := json.Unmarshal(w.Body.Bytes(), &entries); err != nil {
		t.Fatalf("the list is %d %.200s", w.Code, w.Body)
	}
	for _, e := range entries {
		if e.Flags != 0 {
			flagged = append(flagged, e.Key)
		}
	}
	return flagged
}

func TestTheFirstListOfAQuietFolderTakesOnePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill("app/a", "app/b")
		f.Seed(record.Record{Key: "app/"})
		time.Sleep(time.Second)
		lists := beforeCall(f, clustertest.List, 0, nil)
		if w := do(newRouter(t, f, Options{}), "GET", "app/?recurse", ""); w.Code != http.StatusOK || lists.Load() != 1 {
			t.Errorf("the list is %d after %d passes, want 200 after 1", w.Code, lists.Load())
		}
	})
}

func TestATreeTakesOnePassUnlessItChanges(t *testing.T) {
	for changesAt, wantLists := range map[int64]int64{0: 2, 2: 0} { // the tree has two pages
		synctest.Test(t, func(t *testing.T) {
			f := clustertest.NewStore(t)
			f.Fill(append(numbered("app/k%d", kv.PageSize), "app/a", "app/z")...)
			f.Seed(record.Record{Key: "app/large", Value: make([]byte, 300<<10)})
			time.Sleep(time.Second)
			lists := beforeCall(f, clustertest.List, changesAt, func() {
				f.Seed(record.Record{Key: "app/a", Flags: 1})
				f.Seed(record.Record{Key: "app/z", Flags: 1})
			})
			w := httptest.NewRecorder()
			newRouter(t, f, Options{}).ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn",
				strings.NewReader(`[{"KV":{"Verb":"get-tree","Key":"app/"}}]`)))
			changed := int64(strings.Count(w.Body.String(), `"Flags":1`))
			if w.Code != 200 || changed != changesAt || (wantLists > 0 && lists.Load() != wantLists) {
				t.Errorf("with %d writes, the tree is %d after %d lists, and has %d of them", changesAt, w.Code, lists.Load(), changed)
			}
		})
	}
}

// A client writes the first key and then the last one, between two reads of a list.
func TestAListThatShowsAWriteShowsTheOneBefore(t *testing.T) {
	for name, tt := range map[string]struct {
		cache int64
		query string
		op    clustertest.Op
	}{
		"between two pages":     {32 << 20, "", clustertest.List},
		"with a full cache":     {1, "", clustertest.List},
		"in a page of the list": {32 << 20, "&per_page=2000", clustertest.List},
		"between two values":    {1, "", clustertest.Get},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, call := clustertest.NewStore(t), int64(3) // the first two values are read together
			f.Fill("app/a", "app/b", "app/z")
			if tt.op == clustertest.List {
				f.Fill(numbered("app/k%d", kv.PageSize)...)
				call = 2
			} else {
				f.OmitValues()
			}
			time.Sleep(time.Second)
			beforeCall(f, tt.op, call, func() {
				f.Seed(record.Record{Key: "app/a", Flags: 1})
				f.Seed(record.Record{Key: "app/z", Flags: 1})
			})
			w := do(newRouterWith(t, f, Options{}, config{cacheBytes: tt.cache}), "GET", "app/?recurse"+tt.query, "")
			if got := flaggedIn(t, w); len(got) != 2 {
				t.Errorf("%s: the list has the writes of %q, and the headers %v", name, got, w.Header())
			}
		})
	}
}

// The folder's key is dated ahead, so each write of another key makes it look new to the nodes.
func TestAQuietPageEndsThoughTheNodesAgesSayNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		putAhead(t, f, "app/k")
		var lists atomic.Int64
		f.Before(func(clustertest.Op, string) error {
			lists.Add(1)
			f.Fill("other")
			return nil
		})
		w := do(newRouter(t, f, Options{}), "GET", "app/?keys&per_page=10", "")
		if w.Body.String() != `["app/k"]` || lists.Load() > 3 {
			t.Errorf("after %d passes, the page is %d %s", lists.Load(), w.Code, w.Body)
		}
	})
}

// The folder cache repeats its scans like this if the nodes have lost their feeds, and keep no snapshots.
func TestRepeatedScansEndThoughTheNodesAgesSayNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		putAhead(t, f, "app/k")
		passes := 0
		err := coordinator.UntilQuiet(t.Context(), func(p *coordinator.Pass) (bool, error) {
			passes++
			f.Fill("other")
			opt := coordinator.FollowOptions{Pass: p}
			_, err := f.Scan(t.Context(), "app/", opt, func([]coordinator.Entry, string) (bool, error) { return false, nil })
			return p.IsQuiet(), err
		})
		if err != nil || passes != 3 {
			t.Errorf("the scans end after %d passes (%v), want 3", passes, err)
		}
	})
}

// putAhead writes a key through a gateway whose clock is ahead.
func putAhead(t *testing.T, f *clustertest.Store, key string) {
	t.Helper()
	clock := record.NewClock(func() time.Time { return time.Now().Add(time.Second) }, 99, record.DefaultMaxSkew)
	ahead, err := coordinator.New(f.Cluster.View, f.Cluster, clock, coordinator.Options{})
	if err == nil {
		_, err = ahead.Put(t.Context(), record.Record{Key: key})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Keys change once the list has begun to be sent.
func TestAListThatIsTooLongForMemoryShowsNoLaterWrite(t *testing.T) {
	tier.CI(t)
	for _, query := range []string{"?recurse", "?keys", "?keys&separator=/"} {
		for _, pause := range []time.Duration{time.Millisecond, time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				f := clustertest.NewStore(t)
				f.Fill(numbered("%04d"+strings.Repeat("k", 60), 2*kv.PageSize)...)
				f.Fill("x/1", "y/1", "y/2", "z")
				f.Seed(record.Record{Key: "zz", Value: make([]byte, 5000)})
				r := withMemory(t, f, 400<<10)
				want := do(r, "GET", query, "")
				got := &changingWriter{ResponseRecorder: httptest.NewRecorder(), change: func() {
					time.Sleep(pause)
					f.Fill("w/new", "y/0")
					f.Seed(record.Record{Key: "z", Flags: 1}, record.Record{Key: "zz", Flags: 1})
					f.Remove("x/1")
					time.Sleep(pause)
				}}
				r.ServeHTTP(got, httptest.NewRequest("GET", "/v1/kv/"+query, nil))
				if got.Code != 200 || got.Body.String() != want.Body.String() {
					t.Errorf("%s: %d %v, with the end %s", query, got.Code, got.Header(), got.Body.String()[max(got.Body.Len()-400, 0):])
				}
				if after := do(r, "GET", query, "").Body.String(); !strings.Contains(after, `"w/`) || strings.Contains(after, `"x/`) {
					t.Errorf("%s: the next list lacks the changes", query)
				}
			})
		}
	}
}

func TestNamesAreReadOnceIfTheyFitInFrontCoding(t *testing.T) {
	tier.CI(t)
	for memory, readsTwice := range map[int64]bool{400 << 10: false, 80 << 10: true} {
		synctest.Test(t, func(t *testing.T) {
			f, keys := clustertest.NewStore(t), numbered("%05d"+strings.Repeat("k", 5), 10*kv.PageSize)
			f.Fill(keys...)
			var lists *atomic.Int64
			w := &changingWriter{ResponseRecorder: httptest.NewRecorder(), change: func() {
				time.Sleep(time.Millisecond)
				f.Fill(keys[9000], keys[9001]+"new")
				f.Remove(keys[9002])
				lists = beforeCall(f, clustertest.List, 0, nil)
			}}
			withMemory(t, f, memory).ServeHTTP(w, httptest.NewRequest("GET", "/v1/kv/?keys", nil))
			if got := keysIn(t, w.Body.Bytes()); !slices.Equal(got, keys) || (lists.Load() > 0) != readsTwice {
				t.Errorf("with %d bytes, the list has %d of %d keys, and has read %d pages again", memory, len(got), len(keys), lists.Load())
			}
		})
	}
}

func TestALongListIsReadIntoMemoryDuringAnUpgrade(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill(numbered("app/many/%04d", 3*kv.PageSize)...)
		f.Fill(numbered("app/k%04d", 3*kv.PageSize)...)
		f.Fill("app", "app/gone", "app/z/1", "app/z/2", "other")
		f.Seed(record.Record{Key: "app/empty"}, record.Record{Key: "app/large", Value: make([]byte, 300<<10)})
		f.Remove("app/gone")
		r := withMemory(t, f, 64<<20)
		queries := []string{"app/?recurse", "app/?keys", "app/?keys&separator=/", "app/?recurse&per_page=5000"}
		var before []*httptest.ResponseRecorder
		for _, query := range queries {
			before = append(before, do(r, "GET", query, ""))
		}
		f.Cluster.BeginUpgrade()
		for i, want := range before {
			got := do(r, "GET", queries[i], "")
			if got.Code != http.StatusOK || got.Body.String() != want.Body.String() || !reflect.DeepEqual(got.Header(), want.Header()) {
				t.Errorf("%s = %d %v %.200s, want %v", queries[i], got.Code, got.Header(), got.Body, want.Header())
			}
		}
		small := withMemory(t, f, 1<<20)
		if w := do(small, "GET", "app/?recurse", ""); w.Code < 500 || !strings.Contains(w.Body.String(), "upgrade them") {
			t.Errorf("a list that doesn't fit is %d %.200s", w.Code, w.Body)
		}
		if used := r.Values().Budget().Used() + small.Values().Budget().Used(); used != 0 {
			t.Errorf("%d bytes were not given back", used)
		}
	})
}

// A changingWriter calls change before the first byte of a response.
type changingWriter struct {
	*httptest.ResponseRecorder
	change func()
	once   sync.Once
}

func (w *changingWriter) Write(b []byte) (int, error) {
	w.once.Do(w.change)
	return w.ResponseRecorder.Write(b)
}

func TestALongListHasTheWriteOfAClockThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill(numbered("%04d"+strings.Repeat("k", 60), 2*kv.PageSize)...)
		r := withMemory(t, f, 400<<10)
		putAhead(t, f, "z")
		if w := do(r, "GET", "?keys", ""); !strings.Contains(w.Body.String(), `"z"`) {
			t.Errorf("the list is %d, and lacks an acknowledged write", w.Code)
		}
	})
}

func TestAListWithASeparatorFollowsTheFeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill("a/2", "a/3", "b/1", "c")
		r, uncached := newRouter(t, f, Options{}), withMemory(t, f, 64<<20)
		const path = "?keys&separator=/"
		for _, change := range [][]string{{}, {}, {"a/4"}, {"a/1"}, {"-a/1"}, {"-a/2", "-a/3"}, {"-a/4", "a/0"}, {"-b/1", "d/2", "d/1"},
			{"-a/0", "-c"}, {"e/1"}, {"e/0", "-e/0"}, {"e/", "-e/1"}, {"-e/"}, numbered("m%d/1", 40), numbered("-m%d/1", 40)} {
			for _, key := range change {
				if deleted, ok := strings.CutPrefix(key, "-"); ok {
					f.Remove(deleted)
				} else {
					f.Fill(key)
				}
			}
			time.Sleep(time.Millisecond)
			got, want := do(r, "GET", path, ""), do(uncached, "GET", path+"&per_page=100", "")
			if got.Body.String() != want.Body.String() || got.Header().Get("X-Consul-Index") != want.Header().Get("X-Consul-Index") {
				t.Errorf("after %q, the list is %s %v, want %s %v", change, got.Body, got.Header(), want.Body, want.Header())
			}
		}
	})
}

// pageSpy notes where the first page of the folder "queue/" begins.
type pageSpy struct {
	*clustertest.Cluster
	after atomic.Pointer[string]
}

func (p *pageSpy) Send(node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply) {
	if req.Op == wire.OpList && req.Key == "queue/" {
		p.after.CompareAndSwap(nil, &req.After)
	}
	p.Cluster.Send(node, addr, req, deadline, to)
}

func TestAListWithASeparatorSkipsTheTombstonesOfAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		spy := &pageSpy{Cluster: f.Cluster}
		var err error
		f.Coordinator, err = coordinator.New(f.Cluster.View, spy, record.NewClock(time.Now, 99, record.DefaultMaxSkew), coordinator.Options{})
		if err != nil {
			t.Fatal(err)
		}
		r, keys := newRouter(t, f, Options{}), numbered("queue/%02d-job", 20)
		f.Fill(keys...)
		for i, key := range keys[:len(keys)-1] {
			spy.after.Store(nil)
			f.Remove(key)
			time.Sleep(time.Millisecond)
			if w := do(r, "GET", "?keys&separator=/", ""); w.Body.String() != `["queue/"]` {
				t.Fatalf("without %s, the list is %d %s", key, w.Code, w.Body)
			}
			// The first two lists fill the cache.
			if after := spy.after.Load(); i > 2 && (after == nil || *after <= keys[i-1]) {
				t.Fatalf("the search for the key behind %s doesn't begin there", key)
			}
		}
	})
}
