package consulkv

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// do serves one request for a path behind /v1/kv/.
func do(h http.Handler, method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, "/v1/kv/"+path, strings.NewReader(body)))
	return w
}

// pages follows a list from page to page, and returns each as text.
func pages(t *testing.T, h http.Handler, path string) (all []string) {
	t.Helper()
	token := ""
	for range 20 {
		w := do(h, "GET", path+token, "")
		if w.Code != http.StatusOK {
			t.Fatalf("GET %s = %d %s, want 200", path+token, w.Code, w.Body)
		}
		all = append(all, strings.Join(keysIn(t, w.Body.Bytes()), " "))
		next := w.Header().Get("X-Consul-NextToken")
		if next == "" {
			return all
		}
		token = "&next_token=" + next
	}
	t.Fatalf("GET %s has no end: %q", path, all)
	return nil
}

// keysIn returns the keys in a list, with ?keys or without.
func keysIn(t *testing.T, body []byte) (keys []string) {
	t.Helper()
	if json.Unmarshal(body, &keys) == nil {
		return keys
	}
	var entries []struct {
		Key   string
		Value []byte
	}
	if err := json.Unmarshal(body, &entries); err != nil {
		t.Fatalf("list %s: %v", body, err)
	}
	keys = nil
	for _, e := range entries {
		if e.Key != string(e.Value) {
			t.Errorf("key %q has value %q", e.Key, e.Value)
		}
		keys = append(keys, e.Key)
	}
	return keys
}

func TestPages(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("a", "b/", "b/1", "b/2", "b/3", "b&=%/1", "c/1", "c/2", "d", "é/1", "é/2", "z")
	h := newRouter(t, f, Options{})
	tests := []struct {
		path string
		want []string
	}{
		{"?keys&per_page=5", []string{"a b&=%/1 b/ b/1 b/2", "b/3 c/1 c/2 d z", "é/1 é/2"}},
		{"?recurse&per_page=5", []string{"a b&=%/1 b/ b/1 b/2", "b/3 c/1 c/2 d z", "é/1 é/2"}},
		{"b/?keys&per_page=3", []string{"b/ b/1 b/2", "b/3"}},
		{"?keys&separator=/&per_page=1",
			[]string{"a", "b&=%/", "b/", "c/", "d", "z", "é/"}},
		{"?keys&separator=/&per_page=3", []string{"a b&=%/ b/", "c/ d z", "é/"}},
		{"b/?keys&separator=/&per_page=2", []string{"b/ b/1", "b/2 b/3"}},
		{"?keys&separator=/&per_page=1000000", []string{"a b&=%/ b/ c/ d z é/"}},
		{"d?recurse&per_page=1", []string{"d"}},
	}
	for _, tt := range tests {
		if got := pages(t, h, tt.path); !slices.Equal(got, tt.want) {
			t.Errorf("pages of %s = %q, want %q", tt.path, got, tt.want)
		}
	}
	for path, want := range map[string]int{
		"none?keys&per_page=2": 404, "none?recurse&per_page=2": 404, "z?keys&next_token=eg": 200,
		"?keys&per_page=0": 400, "?keys&per_page=2&index=1": 400,
		"?keys&next_token=a/b": 400, "?keys&next_token=" + strings.Repeat("k", 1400): 400,
	} {
		if w := do(h, "GET", path, ""); w.Code != want {
			t.Errorf("GET %s = %d %s, want %d", path, w.Code, w.Body, want)
		}
	}
}

// A long list is made of many pages of the store. All keys come, in order, and its memory is free
// again.
func TestLongList(t *testing.T) {
	f := clustertest.NewStore(t)
	want := numbered("dir/%05d", 3*kv.PageSize+1)
	f.Fill(want...)
	h := newRouter(t, f, Options{})
	for _, path := range []string{"dir/?keys", "dir/?recurse"} {
		if got := keysIn(t, do(h, "GET", path, "").Body.Bytes()); !slices.Equal(got, want) {
			t.Errorf("GET %s has %d keys, want %d in order", path, len(got), len(want))
		}
	}
	if full := h.Values().Take(int(h.Values().MaxInflight)); full != nil {
		t.Error("a list has ended, and still takes memory")
	}
}

var errDown = &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true,
	Detail: "1 of 2 needed replicas answered"}

// A list is complete, or it is an error: 500 at its beginning, and a broken connection after that.
func TestAListIsCompleteOrAnError(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill(numbered("%03d"+strings.Repeat("x", 900), 100)...)
	f.OmitValues()
	want := errDown.Detail + " (quorum_unavailable)"
	// Only a list that doesn't fit into memory is sent while it is read. This one tells how many reads that takes.
	const littleMemory = 200 << 10
	reads := beforeCall(f, clustertest.Get, 0, nil)
	do(withMemory(t, f, littleMemory), "GET", "?recurse", "")
	for _, tt := range []struct {
		op     clustertest.Op
		after  int64
		broken bool
	}{{clustertest.List, 0, false}, {clustertest.Get, 0, false}, {clustertest.Get, 90, false}, {clustertest.Get, reads.Load() - 1, true}} {
		reads.Store(0)
		f.Before(func(op clustertest.Op, _ string) error {
			if op == tt.op && reads.Add(1) > tt.after {
				return errDown
			}
			return nil
		})
		r := newRouter(t, f, Options{}) // a list that is repeated would come from the cache
		if tt.broken {
			r = withMemory(t, f, littleMemory)
		}
		addr := serve(t, r)
		resp, err := http.Get("http://" + addr + "/v1/kv/?recurse")
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close() // it has been read to its end
		if tt.broken && err == nil {
			t.Errorf("%s fails after %d: %d with %d bytes, want a broken connection",
				tt.op, tt.after, resp.StatusCode, len(body))
		}
		if !tt.broken && (err != nil || resp.StatusCode != http.StatusInternalServerError ||
			string(body) != want || resp.Header.Get("Ringkv-Outcome") != "none") {
			t.Errorf("%s fails after %d: %d %s, %v, want 500 %s",
				tt.op, tt.after, resp.StatusCode, body, err, want)
		}
	}
}

// Keys come and go while the values are read. The list has all of that, and so has its index.
func TestAListHasOnlyWhatItsIndexCounts(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("a", "b", "c")
	f.OmitValues()
	h := newRouter(t, f, Options{})
	beforeCall(f, clustertest.Get, 1, func() {
		f.Fill("b1")
		f.Remove("c")
	})
	w, again := do(h, "GET", "?recurse", ""), do(h, "GET", "?recurse", "")
	if got := keysIn(t, w.Body.Bytes()); !slices.Equal(got, []string{"a", "b", "b1"}) ||
		w.Header().Get("X-Consul-Index") != again.Header().Get("X-Consul-Index") {
		t.Errorf("list has %q, want a, b and b1 with the index of those", got)
	}
}

func TestDeleteAllWithPrefix(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill(numbered("x/%05d", 2*kv.PageSize+1)...)
	f.Fill("x", "y")
	h := newRouter(t, f, Options{})
	if w := do(h, "DELETE", "x/?recurse", ""); w.Code != 200 || w.Body.String() != "true" {
		t.Errorf("DELETE x/?recurse = %d %s, want 200 true", w.Code, w.Body)
	}
	left := keysIn(t, do(h, "GET", "?keys", "").Body.Bytes())
	if !slices.Equal(left, []string{"x", "y"}) {
		t.Errorf("%d keys are left, want x and y", len(left))
	}
	f.Before(func(op clustertest.Op, _ string) error {
		if op == clustertest.DeleteTree {
			return errDown
		}
		return nil
	})
	if w := do(h, "DELETE", "?recurse", ""); w.Code != 500 {
		t.Errorf("DELETE ?recurse without a quorum = %d %s, want 500", w.Code, w.Body)
	}
}

// Values that are read ahead may take more memory together than there is. Alone each has room.
func TestLargeValuesAreReadOneByOne(t *testing.T) {
	for _, size := range []func(i int) int{
		func(i int) int { return i % 3 * 90_000 },
		func(i int) int { return map[bool]int{false: 10, true: 200_000}[i == 49] },
	} {
		wantWholeList(t, size)
	}
}

func wantWholeList(t *testing.T, size func(i int) int) {
	t.Helper()
	f := clustertest.NewStore(t)
	r := newRouterWith(t, f, Options{}, config{MaxValue: 200_000, MaxInflight: 720_000})
	for i := range 50 {
		f.Seed(record.Record{Key: fmt.Sprint(i + 10), Value: make([]byte, size(i))})
	}
	w := do(r, "GET", "?recurse", "")
	var got []entryIn
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || w.Code != http.StatusOK {
		t.Fatalf("GET ?recurse = %d %.200s, want 200", w.Code, w.Body)
	}
	for i, e := range got {
		if len(e.Value) != size(i) {
			t.Errorf("value %d has %d bytes, want %d", i, len(e.Value), size(i))
		}
	}
	if len(got) != 50 {
		t.Errorf("%d keys, want 50", len(got))
	}
	if w := do(r, "GET", "12", ""); w.Code != http.StatusOK {
		t.Errorf("GET of a large value = %d %s, want 200", w.Code, w.Body)
	}
	if w := do(r, "PUT", "k", strings.Repeat("v", 200_000)); w.Code != http.StatusOK {
		t.Errorf("PUT = %d %s, want 200: lists must give back all the room", w.Code, w.Body)
	}
}
