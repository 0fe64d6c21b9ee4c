package httpapi

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/coordinator"
	keys "ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
)

// fixed answers every request at once, so that a benchmark measures the edge alone.
type fixed struct {
	keys.Store
	r record.Record
}

func (f *fixed) Get(context.Context, string, coordinator.ReadOptions) (record.Record, error) {
	return f.r, nil
}

func (f *fixed) Replace(context.Context, record.Record, func(record.Record) bool) (record.Version, error) {
	return f.r.Version, nil
}

func (f *fixed) PutIf(
	context.Context, record.Record, coordinator.Condition,
) (record.Version, error) {
	return f.r.Version, nil
}

func (f *fixed) DeleteIf(
	context.Context, string, coordinator.Condition,
) (record.Version, bool, error) {
	return f.r.Version, true, nil
}

func (f *fixed) Delete(context.Context, string) (record.Version, bool, error) {
	return f.r.Version, true, nil
}

// forgetful is a ResponseWriter that forgets all but the status.
type forgetful struct {
	header http.Header
	status int
}

func (w *forgetful) Header() http.Header         { return w.header }
func (w *forgetful) WriteHeader(status int)      { w.status = status }
func (w *forgetful) Write(b []byte) (int, error) { return len(b), nil }

func (w *forgetful) SetWriteDeadline(time.Time) error { return nil }

func benchmark(b *testing.B, trust, method string, body []byte, headers ...string) {
	b.Helper()
	c := &fixed{r: record.Record{Key: "mykey1", Version: record.Version{HLC: 1 << 60, Writer: 7},
		Value: bytes.Repeat([]byte("v"), 100)}}
	h := newTestRouter(b, c, Limits{})
	h.Access = acltest.Start(b, trust, acltest.NewConsul(map[string]acltest.Rules{
		"app": {"": consulacl.Read}}))
	r := httptest.NewRequest(method, "/kv/mykey1", nil)
	r.ContentLength = int64(len(body))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	reader := bytes.NewReader(body)
	w := &forgetful{header: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		clear(w.header)
		reader.Reset(body)
		r.Body = io.NopCloser(reader)
		h.ServeHTTP(w, r)
	}
	if w.status != http.StatusOK {
		b.Fatalf("status %d", w.status)
	}
}

func BenchmarkGet(b *testing.B)    { benchmark(b, "any", "GET", nil) }
func BenchmarkGetRaw(b *testing.B) { benchmark(b, "any", "GET", nil, "Accept", "text/plain") }
func BenchmarkGetWithToken(b *testing.B) {
	benchmark(b, "none", "GET", nil, "X-Consul-Token", "app")
}
func BenchmarkPut(b *testing.B) {
	benchmark(b, "any", "PUT", bytes.Repeat([]byte("v"), 100), "Content-Length", "100", "Content-Type",
		"text/plain")
}
