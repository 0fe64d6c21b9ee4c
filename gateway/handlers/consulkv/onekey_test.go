package consulkv

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// An entryIn is what clients see of a key, with the members that Consul doesn't have.
type entryIn struct {
	Value                  []byte
	Flags, ModifyIndex     uint64
	ModifyTime, ExpireTime time.Time
}

func get(t *testing.T, h http.Handler, key string) entryIn {
	t.Helper()
	w := do(h, "GET", key, "")
	var entries []entryIn
	if err := json.Unmarshal(w.Body.Bytes(), &entries); err != nil || len(entries) != 1 {
		t.Fatalf("GET %s = %d %s, want one entry", key, w.Code, w.Body)
	}
	return entries[0]
}

// An expiry time can be renewed, and clients that wait for the value don't notice.
func TestKeysThatExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newRouter(t, clustertest.NewStore(t), Options{})
		do(h, "PUT", "a?ttl=30s", "1")
		first := get(t, h, "a")
		if !first.ModifyTime.Equal(time.Now()) || time.Until(first.ExpireTime) != 30*time.Second {
			t.Errorf("written at %v, expires at %v, want now and in 30s: now is %v",
				first.ModifyTime, first.ExpireTime, time.Now())
		}
		time.Sleep(20 * time.Second)
		do(h, "PUT", "a?ttl=30s", "1")
		renewed := get(t, h, "a")
		if renewed.ModifyIndex != first.ModifyIndex || renewed.ModifyTime != first.ModifyTime ||
			renewed.ExpireTime.Sub(first.ExpireTime) != 20*time.Second {
			t.Errorf("renewed: %+v, want %+v and 20s more", renewed, first)
		}
		do(h, "PUT", "a?cas=5&ttl=1h", "1")
		if got := get(t, h, "a"); got.ExpireTime != renewed.ExpireTime {
			t.Errorf("a cas that fails moved the expiry time to %v", got.ExpireTime)
		}
		do(h, "PUT", "a", "1")
		if got := get(t, h, "a"); !got.ExpireTime.IsZero() || got.ModifyIndex <= first.ModifyIndex {
			t.Errorf("written without ttl: %+v, want no expiry time and a new index", got)
		}
		for _, ttl := range []string{"9s", "x", "", "-1h", "30"} {
			if w := do(h, "PUT", "b?ttl="+ttl, "1"); w.Code != http.StatusBadRequest {
				t.Errorf("PUT b?ttl=%s = %d %s, want 400", ttl, w.Code, w.Body)
			}
		}
	})
}

// History and undo go by the version, so any change of metadata needs a new one, except for a renewal.
func TestAChangeOfMetadataIsAChange(t *testing.T) {
	for _, tt := range []struct {
		ttl           time.Duration
		kind, request string
		changes       bool
	}{
		{0, "", "a?ttl=1h", true},
		{time.Hour, "", "a", true},
		{time.Hour, "", "a?ttl=30s", true},
		{time.Hour, "", "a?ttl=1h&flags=1", true},
		{time.Hour, "text/html", "a?ttl=1h", true},
		{time.Hour, "", "a?ttl=2h", false},
		{time.Hour + 2*time.Second, "", "a?ttl=1h", false},
		{0, "text/html", "a", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, rec := clustertest.NewStore(t), record.Record{Key: "a", Value: []byte("1"), Type: tt.kind}
			if tt.ttl != 0 {
				rec.Expires = time.Now().Add(tt.ttl).Unix()
			}
			f.Seed(rec)
			before := f.Held("a")
			w := do(newRouter(t, f, Options{}), "PUT", tt.request, "1")
			after := f.Held("a")
			if w.Code != 200 || (after.Known() != before.Known()) != tt.changes || (!tt.changes && after.Type != tt.kind) {
				t.Errorf("%+v: %d, and %+v becomes %+v", tt, w.Code, before, after)
			}
		})
	}
}

func TestBothAPIsShowTheSameKeys(t *testing.T) {
	h := newRouter(t, clustertest.NewStore(t), Options{})
	put := httptest.NewRequest("PUT", "/kv/a/b", strings.NewReader("1"))
	h.ServeHTTP(httptest.NewRecorder(), put)
	if got := get(t, h, "a/b"); string(got.Value) != "1" {
		t.Errorf("GET /v1/kv/a/b = %+v, want 1", got)
	}
	do(h, "PUT", "a/b", "2")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", "/kv/a/b?raw", nil))
	if w.Body.String() != "2" {
		t.Errorf("GET /kv/a/b?raw = %s, want 2", w.Body)
	}
}

// Consul's clients try again after a 500, and after nothing else.
func TestWhatPassesByItselfIs500(t *testing.T) {
	f := clustertest.NewStore(t)
	h := newRouter(t, f, Options{Datacenter: func() string { return "" }})
	requests := []string{"GET a", "GET a?recurse", "GET a?keys", "PUT a", "PUT a?cas=0", "DELETE a",
		"DELETE a?cas=0", "DELETE a?recurse"}
	for _, err := range []error{coordinator.ErrNoRing, coordinator.ErrQuorumUnavailable,
		limits.ErrOverloaded, coordinator.ErrOutcomeUnknown} {
		f.Before(func(clustertest.Op, string) error {
			return &coordinator.Error{Err: err, Detail: "1 of 2"}
		})
		for _, r := range requests {
			method, path, _ := strings.Cut(r, " ")
			w := do(h, method, path, "")
			if w.Code != http.StatusInternalServerError ||
				!strings.HasPrefix(w.Body.String(), "1 of 2") {
				t.Errorf("%s with %v = %d %s, want 500 1 of 2", r, err, w.Code, w.Body)
			}
		}
	}
	f.Before(nil)
	if w := do(h, "GET", "a?dc=dc1", ""); w.Code != http.StatusInternalServerError {
		t.Errorf("GET a?dc=dc1 without a known datacenter = %d %s, want 500", w.Code, w.Body)
	}
	full := h.Values()
	if full.Take(int(full.MaxInflight)) != nil {
		t.Fatal("no memory at the start")
	}
	if w := do(h, "PUT", "a", "1"); w.Code != http.StatusInternalServerError {
		t.Errorf("PUT a without memory = %d %s, want 500", w.Code, w.Body)
	}
	full.Give(int(full.MaxInflight))
	if w := do(h, "PUT", "a", "1"); w.Code != http.StatusOK {
		t.Errorf("PUT a with memory = %d %s, want 200", w.Code, w.Body)
	}
}

// Consul gives no reason for these.
func TestEachRefusalHasAReason(t *testing.T) {
	h := newRouter(t, clustertest.NewStore(t), Options{})
	for path, want := range map[string]string{
		"a%C2%A0b": "U+00A0", "a%0A": "U+000A", "a%E2%80%8B?recurse": "U+200B",
		"a?b=%zz": "%zz", "a?b;c": "semicolon",
	} {
		for _, method := range []string{"GET", "PUT", "DELETE"} {
			if w := do(h, method, path, ""); w.Code < 400 ||
				!strings.Contains(w.Body.String(), want) {
				t.Errorf("%s %s = %d %s, want an error with %s", method, path, w.Code, w.Body, want)
			}
		}
	}
}

const (
	onService = `[{"Service":{"Verb":"get","Node":"n"}}]`
	onBoth    = `[{"Node":{"Verb":"get","Node":{"Node":"n"}}},{"KV":{"Verb":"get","Key":"a"}}]`
)

// What is kept in Consul goes there as it came.
func TestTransactionsOnTheCatalogGoToConsul(t *testing.T) {
	consul := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		_, _ = io.WriteString(w, "Consul "+r.Method+" "+r.URL.String()+" "+string(body))
	})
	with := newRouter(t, clustertest.NewStore(t), Options{Consul: consul})
	without := newRouter(t, clustertest.NewStore(t), Options{})
	tests := []struct {
		method, path, body string
		to                 bool
	}{
		{"PUT", "../txn", onService, true},
		{"PUT", "../txn", onBoth, false},
		{"PUT", "a?acquire=s", "1", false},
	}
	for _, tt := range tests {
		path := strings.Replace("/v1/kv/"+tt.path, "kv/../", "", 1)
		send := func(h http.Handler) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(tt.method, path, strings.NewReader(tt.body)))
			return w
		}
		want := "Consul " + tt.method + " " + path + " " + tt.body
		if w := send(with); (tt.to && w.Body.String() != want) || (!tt.to && w.Code != 501) {
			t.Errorf("%s %s %s = %d %s, want it in Consul: %v",
				tt.method, path, tt.body, w.Code, w.Body, tt.to)
		}
		if w := send(without); w.Code != http.StatusNotImplemented {
			t.Errorf("%s %s %s without Consul = %d %s, want 501",
				tt.method, path, tt.body, w.Code, w.Body)
		}
	}
}

// A body of many small operations must not take many times its size in memory.
func TestTooManyOperationsAreNotKept(t *testing.T) {
	body := "[" + strings.Repeat(`{"KV":{}},`, 999) + `{"KV":{}}]`
	kept, n, err := operations([]byte(body))
	if err != nil || n != 1000 || len(kept) != maxOperations {
		t.Errorf("%d operations are counted and %d kept (%v), want 1000 and %d", n, len(kept), err,
			maxOperations)
	}
}
