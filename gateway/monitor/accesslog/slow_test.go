package accesslog

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/reqtrace"
)

// A slowTest is a router with a SlowLog. Its tests run in fake time.
type slowTest struct {
	router  *httpapi.Router
	log     *SlowLog
	metrics *prometheus.Registry
	out     bytes.Buffer
}

func newSlowTest(level slog.Level) *slowTest {
	s := &slowTest{metrics: prometheus.NewRegistry()}
	s.router = httpapi.NewRouter(s.metrics, slog.New(slog.DiscardHandler))
	s.log = ObserveSlow(s.router, Log{Handler: slog.NewTextHandler(&s.out, &slog.HandlerOptions{Level: level}),
		IsPeer:   func(*http.Request) bool { return false },
		Accessor: func(context.Context, string) string { return "" }}, s.metrics)
	return s
}

func (s *slowTest) serve(w http.ResponseWriter, r *http.Request) {
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
	}()
	s.router.ServeHTTP(w, r)
}

func taking(d time.Duration, err error) httpapi.Handler {
	return func(http.ResponseWriter, *http.Request) error {
		time.Sleep(d)
		return err
	}
}

// slowClient takes a second for each read of its body, and each write of the response.
type slowClient struct {
	http.ResponseWriter
	body io.Reader
}

func (c slowClient) Read(b []byte) (int, error)  { time.Sleep(time.Second); return c.body.Read(b) }
func (c slowClient) Write(b []byte) (int, error) { time.Sleep(time.Second); return len(b), nil }

func TestFailedAndSlowRequestsAreLogged(t *testing.T) {
	const id = "6a1253d2-1785-24fd-91c2-f8e78c745511"
	noQuorum := httpapi.QuorumUnavailable.WithDetail("no quorum: n2 didn't answer in time")
	echo := func(work time.Duration) httpapi.Handler {
		return func(w http.ResponseWriter, r *http.Request) error {
			values := httpapi.Values{MaxValue: 1 << 20, MaxInflight: 8 << 20}
			body, err := values.ReadInto(values.Open(), w, r, 1<<20)
			time.Sleep(work)
			httpapi.Send(w, http.StatusOK, body)
			return err
		}
	}
	blocking := func(err error) httpapi.Handler {
		return func(_ http.ResponseWriter, r *http.Request) error {
			httpapi.Wait(r, func(context.Context) { time.Sleep(time.Minute) })
			return err
		}
	}
	for name, c := range map[string]struct {
		route      string // the request is for its key a/b
		handler    httpapi.Handler
		slowClient bool
		hangsUp    bool   // the client does, at once
		want       string // matches the whole log
	}{
		"a quick request":  {route: "/kv/", handler: taking(slowAfter-time.Millisecond, nil)},
		"a client's error": {route: "/kv/", handler: returning(httpapi.BadRequest.WithDetail("secret"))},
		"a server error": {route: "/kv/", handler: returning(noQuorum),
			want: `msg="request failed" method=PUT route=/kv key=a/b status=503 outcome=quorum_unavailable received=3000 ` +
				`sent=\d+ took=0s client=192.0.2.1 user_agent="" accessor=unknown action=write ` +
				`error="no quorum: n2 didn't answer in time"`},
		"a server error in Consul's API": {route: "/v1/kv/", handler: returning(noQuorum),
			want: `msg="request failed" .* key=a/b status=500 outcome=quorum_unavailable .* error="no quorum: n2 .*"`},
		"an error that quotes secrets": {route: "/v1/kv/",
			handler: returning(httpapi.NotReady.WithDetail("secret at /session/" + id + "?token=other: no\nanswer")),
			want:    `.* error="<hidden> at /session/<hidden>\?<hidden> no` + "\ufffd" + `answer"`},
		"an error that Consul has sent": {route: "/v1/session/", want: `.* status=500 .* error="No cluster leader"`,
			handler: func(w http.ResponseWriter, _ *http.Request) error {
				var body bytes.Buffer
				zipped := gzip.NewWriter(&body)
				_, _ = io.WriteString(zipped, "No cluster leader\n")
				err := zipped.Close()
				w.Header().Set("Content-Encoding", "gzip")
				httpapi.Text(w, http.StatusInternalServerError, body.String())
				return err
			}},
		"a response that breaks off": {route: "/export", want: `msg="request failed" .* status=200 .* error="no quorum.*"`,
			handler: func(w http.ResponseWriter, _ *http.Request) error {
				httpapi.Send(w, http.StatusOK, []byte("secret"))
				return noQuorum
			}},
		"a slow transaction": {route: "/v1/txn",
			want: `msg="slow request" .* status=200 .* took=1s .* write_keys=.*x/y.* waited_for="node n2 700ms, Consul 290ms"`,
			handler: func(_ http.ResponseWriter, r *http.Request) error {
				wait := func(cause reqtrace.Cause, d time.Duration) {
					defer reqtrace.Waited(r.Context(), cause, time.Now())
					time.Sleep(d)
				}
				NoteWrites(r.Context(), []string{"x/y"})
				wait(reqtrace.Consul, 290*time.Millisecond)
				wait(reqtrace.Node("n1"), 10*time.Millisecond)
				go wait(reqtrace.Node("n2"), 600*time.Millisecond)
				wait(reqtrace.Node("n2"), 700*time.Millisecond)
				return nil
			}},
		"a slow client's error": {route: "/kv/", handler: taking(time.Second, httpapi.BadRequest.WithDetail("secret")),
			want: `msg="slow request" .* status=400 .* action=write`},
		"a blocking query":              {route: "/v1/kv/", handler: blocking(nil)},
		"a blocking query that fails":   {route: "/v1/kv/", handler: blocking(noQuorum), want: `msg="request failed" .*`},
		"an abandoned blocking query":   {route: "/v1/kv/", handler: blocking(context.Canceled), hangsUp: true},
		"a long export":                 {route: "/export", handler: taking(time.Hour, nil)},
		"a long import":                 {route: "/import", handler: taking(time.Hour, nil)},
		"a failing health check":        {route: "/readyz", handler: returning(httpapi.NotReady)},
		"a slow client":                 {route: "/kv/", handler: echo(0), slowClient: true},
		"a slow client and slow server": {route: "/kv/", handler: echo(slowAfter), slowClient: true, want: `msg="slow request" .*`},
		"a client that has given up": {route: "/kv/", handler: taking(time.Second, noQuorum), hangsUp: true,
			want: `msg="slow request" .* key=a/b .* client_gone=true`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, target := newSlowTest(slog.LevelInfo), c.route
				s.router.Handle(http.MethodPut, c.route, c.handler)
				if strings.HasSuffix(target, "/") {
					target += "a/b"
				}
				ctx, hangUp := context.WithCancel(t.Context())
				defer hangUp()
				r := httptest.NewRequestWithContext(ctx, http.MethodPut, target+"?token=secret",
					strings.NewReader(strings.Repeat("secret", 500)))
				var w http.ResponseWriter = httptest.NewRecorder()
				if c.slowClient {
					client := slowClient{w, r.Body}
					w, r.Body = client, io.NopCloser(client)
				}
				if c.hangsUp {
					hangUp()
				}
				s.serve(w, r)
				want := "^$"
				if c.want != "" {
					want = `^time=\S+ level=WARN ` + c.want + "\n$"
				}
				if log := s.out.String(); !regexp.MustCompile(want).MatchString(log) || strings.Contains(log, "secret") {
					t.Errorf("the log is\n%swant %s, and no secret", log, want)
				}
			})
		})
	}
}

func TestAFloodIsCountedAndHidesNoOtherError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowTest(slog.LevelInfo)
		s.router.Get("/list/", returning(httpapi.Overloaded.WithDetail("too many")))
		s.router.Get("/kv/", returning(httpapi.QuorumUnavailable.WithDetail("no quorum")))
		const seconds, requests = 10, 1000
		for range requests {
			s.serve(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/list/", nil))
			time.Sleep(seconds * time.Second / requests)
		}
		s.serve(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/kv/orders/4711", nil))
		ctx, cancel := context.WithTimeout(t.Context(), 3*summaryEvery)
		defer cancel()
		if err := s.log.Run(ctx); err != nil {
			t.Fatal(err)
		}
		log := s.out.String()
		lines := strings.Count(log, "outcome=overloaded")
		if lines < seconds*linesPerSecond || lines > seconds*linesPerSecond+lineBurst ||
			!strings.Contains(log, "key=orders/4711") || strings.Count(log, "failed=") != 1 ||
			!strings.HasSuffix(log, fmt.Sprintf(" failed=%d slow=0\n", requests-lines)) {
			t.Errorf("the log has %d lines of the flood:\n%s", lines, log)
		}
		s.router.Get("/metrics", httpapi.Metrics(s.metrics))
		w := httptest.NewRecorder()
		s.serve(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		want := fmt.Sprintf("ringkv_log_omitted_requests_total{kind=\"failed\"} %d\n", requests-lines)
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("the metrics lack %s", want)
		}
	})
}

func TestTheLevelErrorKeepsKeysOutOfTheLog(t *testing.T) {
	s := newSlowTest(slog.LevelError)
	s.router.Get("/kv/", returning(httpapi.QuorumUnavailable.WithDetail("no quorum")))
	s.serve(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/kv/a", nil))
	if s.out.Len() > 0 {
		t.Errorf("the log has %s", &s.out)
	}
}

func TestAQuickRequestAllocatesNothingForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plain, logged := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler)), newSlowTest(slog.LevelInfo)
		plain.Get("/kv/", returning(nil))
		logged.router.Get("/kv/", func(_ http.ResponseWriter, r *http.Request) error {
			reqtrace.Waited(r.Context(), reqtrace.Node("n1"), time.Now())
			reqtrace.Excuse(r.Context(), time.Now())
			return nil
		})
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/kv/a", nil)
		without := testing.AllocsPerRun(100, func() { plain.ServeHTTP(w, r) })
		if with := testing.AllocsPerRun(100, func() { logged.router.ServeHTTP(w, r) }); with > without {
			t.Errorf("%v allocations with the log, and %v without", with, without)
		}
	})
}
