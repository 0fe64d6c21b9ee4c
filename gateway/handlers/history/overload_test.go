package history

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// A slowSource takes a second for each query, and notes the queries.
type slowSource struct {
	*fake
	mu      sync.Mutex
	queries []asof.Query
}

func (s *slowSource) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	time.Sleep(time.Second) // fake time
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queries = append(s.queries, q)
	return s.fake.Changes(ctx, q)
}

// fakeFolder has keys below a/, ten to a page, whose values have so many bytes.
func fakeFolder(keys, bytes int) *fake {
	f := &fake{since: longAgo, most: 10}
	for i := range keys {
		f.lines = append(f.lines, asof.Line{Key: fmt.Sprintf("a/%04d", i),
			Version: record.At(longAgo.Add(time.Second)), Value: make([]byte, bytes)})
	}
	return f
}

// longAgo is before the time at which a synctest bubble begins.
var longAgo = time.Unix(0, 0)

// Requests that can't begin in time are refused as overloaded. All that begin are completed, so no
// query is wasted.
func TestOverloadRefusesOnlyNewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, pages = 40, 3
		source := &slowSource{fake: fakeFolder(10*pages-1, 1)}
		r := serveFrom(t, source, nil, "history_queries")
		var whole, refused atomic.Int64
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				w := ask(r, "GET /log/a/?since=9999")
				if w.Code == 200 && strings.Count(w.Body.String(), "\n") == 10*pages-1 {
					whole.Add(1)
				} else if w.Code == 503 && strings.Contains(w.Body.String(), `"overloaded"`) {
					refused.Add(1)
				}
			})
		}
		all.Wait()
		if n := whole.Load(); n == 0 || n == clients || n+refused.Load() != clients ||
			len(source.queries) != int(n)*pages {
			t.Errorf("of %d requests %d are whole and %d overloaded, after %d queries", clients, n,
				refused.Load(), len(source.queries))
		}
	})
}

// A list that holds much keeps its turn, so that few hold much at a time.
func TestLargeListsDoNotTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &slowSource{fake: fakeFolder(29, waitingBytes)}
		r := serveFrom(t, source, nil)
		var all sync.WaitGroup
		for _, at := range []string{"9998", "9999"} {
			all.Go(func() { ask(r, "GET /at/"+at+"/v1/kv/a/?recurse") })
		}
		all.Wait()
		if q := source.queries; len(q) < 6 || q[0].From != q[1].From || q[0].From != q[2].From {
			t.Errorf("of %d queries, the first three aren't those of one list", len(q))
		}
	})
}

// A stalledWriter is a client that reads nothing until resume is closed.
type stalledWriter struct {
	*httptest.ResponseRecorder
	resume chan struct{}
}

func (w stalledWriter) Write(b []byte) (int, error) {
	if w.Code == http.StatusOK {
		<-w.resume
	}
	return w.ResponseRecorder.Write(b)
}

// The pages that stalled clients hold count against -max-inflight.
func TestLogsCountTheirMemory(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		const clients, bytes = 8, 4 << 20
		source := &slowSource{fake: fakeFolder(1, bytes)}
		r, resume := serveFrom(t, source, nil), make(chan struct{})
		var refused atomic.Int64
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				w := stalledWriter{httptest.NewRecorder(), resume}
				r.ServeHTTP(w, httptest.NewRequest("GET", "/log/a/?since=9999&values=9999999", nil))
				if strings.Contains(w.Body.String(), `"overloaded"`) {
					refused.Add(1)
				}
			})
		}
		time.Sleep(time.Minute) // fake time
		close(resume)
		if all.Wait(); refused.Load() == 0 || refused.Load() == clients {
			t.Errorf("%d of %d stalled clients were refused, want some", refused.Load(), clients)
		}
	})
}

// While unchanged keys take long to pass, empty lines keep the connection alive.
func TestALogOfChangedKeysIsNeverSilentForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &slowSource{fake: fakeFolder(249, 1)}
		w := ask(serveFrom(t, source, nil), "GET /log/a/?since=9999&changed")
		if w.Code != 200 || w.Body.String() != "\n\n" || !w.Flushed {
			t.Errorf("GET = %d %q, want two empty lines in 25 s", w.Code, w.Body)
		}
		if source.queries[0].Filter != asof.Changed {
			t.Errorf("the filter is %q, want %q", source.queries[0].Filter, asof.Changed)
		}
	})
}

func TestARefusedListGivesBackNoPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(crowd)
		r := serveFrom(t, c, nil)
		for burst := range 2 {
			var asking sync.WaitGroup
			for range 40 {
				asking.Go(func() { ask(r, "GET /at/1/v1/kv/a/?recurse") })
			}
			if asking.Wait(); c.most.Load() != pagesAtOnce {
				t.Errorf("burst %d: %d queries at a time, want %d", burst, c.most.Load(), pagesAtOnce)
			}
		}
	})
}
