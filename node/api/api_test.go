package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func testNode() Node {
	return Node{
		Registry: prometheus.NewRegistry(),
		Log:      slog.New(slog.NewTextHandler(io.Discard, nil)),
		Wire:     http.NotFoundHandler(),
		Health: func() httpapi.HealthPage {
			return httpapi.HealthPage{
				State: httpapi.Ready, ID: "n1", Lines: []string{"node: n1  version: 1.0"},
			}
		},
		Status:     func() any { return map[string]int{"keys": 7} },
		Local:      func(string) (Local, bool, error) { return Local{}, false, nil },
		Placement:  func() *placement.Document { return nil },
		Destroy:    func() { panic("destroyed") },
		MayDestroy: Off,
	}
}

func TestHealthCheckNamesTheWireVersion(t *testing.T) {
	n, w := testNode(), httptest.NewRecorder()
	New(n).ServeHTTP(w, httptest.NewRequest("GET", "/health-check", nil))
	if got := w.Header().Get("Ringkv-Wire"); got != strconv.Itoa(wire.Version) {
		t.Errorf("the header names the version %q, want %d", got, wire.Version)
	}
}

// serve serves h as the program does until the test ends, and returns its address.
func serve(t *testing.T, h http.Handler) string {
	t.Helper()
	srv := httpapi.NewServer(h, slog.New(slog.NewTextHandler(io.Discard, nil)))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- httpapi.ServeWithin(srv, l, httpapi.Capacity{Conns: 1000, Files: limits.MaxFiles()}) }()
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

func do(h http.Handler, method, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, path, nil)
	r.Host, r.RemoteAddr = "localhost:5000", "127.0.0.1:1234"
	h.ServeHTTP(w, r)
	return w
}

// otherNode begins the health of n1 when another node is asked for.
const otherNode = "another node is asked for: this is n1\nstatus: failed\nnode: n1"

func TestRoutes(t *testing.T) {
	known, err := placement.First([]placement.Node{{ID: "n1", Weight: 1}}, 1, "test")
	if err != nil {
		t.Fatal(err)
	}
	n := testNode()
	n.Placement = func() *placement.Document { return known }
	h := New(n)
	tests := []struct {
		method, path string
		code         int
		body         string // a part of it
	}{
		{"GET", "/health-check", 200, "status: ready\nnode: n1  version: 1.0\n"},
		{"GET", "/health-check?node=n1", 200, "status: ready\n"},
		{"HEAD", "/health-check", 200, ""},
		{"GET", "/health-check?node=n2", 503, otherNode},
		{"GET", "/status", 200, `"keys": 7`},
		{"GET", "/metrics", 200,
			`ringkv_http_requests_total{method="GET",outcome="ok",route="/status"} 1`},
		{"GET", "/placement", 200, `"id":"n1"`},
		{"GET", "/local/a", 404, `"not_found"`},
		{"GET", "/local/../a", 400, `"bad_key"`},
		{"GET", "/ring", 404, `"not_found"`},
		{"GET", "/leave", 409, "a fixed list"},
		{"PUT", "/leave", 405, `"method_not_allowed"`},
		{"POST", "/health-check", 405, `"method_not_allowed"`},
		{"PUT", "/destroy", 405, `"method_not_allowed"`},
		{"HEAD", "/destroy", 405, `"method_not_allowed"`},
		{"POST", "/wire", 405, `"method_not_allowed"`},
		{"PUT", "/local/a", 405, `"method_not_allowed"`},
	}
	for _, tt := range tests {
		w := do(h, tt.method, tt.path)
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.body) {
			t.Errorf("%s %s = %d %s, want %d with %s",
				tt.method, tt.path, w.Code, w.Body, tt.code, tt.body)
		}
		if allow := w.Header().Get("Allow"); (w.Code == 405) != (allow != "") {
			t.Errorf("%s %s = %d with Allow %q", tt.method, tt.path, w.Code, allow)
		}
	}
}

func TestHealthNotReady(t *testing.T) {
	for _, state := range []httpapi.State{httpapi.Starting, httpapi.Draining, httpapi.Failed} {
		n := testNode()
		n.Health = func() httpapi.HealthPage {
			return httpapi.HealthPage{
				State: state, Reason: "the disk\nfails", ID: "n1", Lines: []string{"node: n1"},
			}
		}
		w := do(New(n), "GET", "/health-check")
		want := "the disk fails\nstatus: " + string(state) + "\nnode: n1"
		if w.Code != 503 || !strings.HasPrefix(w.Body.String(), want) {
			t.Errorf("health when %s = %d %q, want 503 and %q first", state, w.Code, w.Body, want)
		}
	}
}

// A node passes its check before it serves: only nodes that pass can write the first placement.
// Whoever waits until it serves asks without its id.
func TestHealthOfANodeThatWaits(t *testing.T) {
	n := testNode()
	n.Health = func() httpapi.HealthPage {
		return httpapi.HealthPage{
			State: httpapi.Ready, Waits: "no placement yet", ID: "n1", Lines: []string{"node: n1"},
		}
	}
	h := New(n)
	for path, want := range map[string]struct {
		code int
		text string
	}{
		"/health-check":         {503, "no placement yet\nstatus: starting\nnode: n1"},
		"/health-check?node=n1": {200, "status: ready\nnode: n1"},
		"/health-check?node=n2": {503, otherNode},
	} {
		w := do(h, "GET", path)
		if w.Code != want.code || !strings.HasPrefix(w.Body.String(), want.text) {
			t.Errorf("GET %s = %d %q, want %d and %q first",
				path, w.Code, w.Body, want.code, want.text)
		}
	}
}

func TestPlacementUnknown(t *testing.T) {
	if w := do(New(testNode()), "GET", "/placement"); w.Code != 404 {
		t.Errorf("GET /placement = %d %s, want 404", w.Code, w.Body)
	}
}

// Who asks for the placement of one node never gets another node's.
func TestPlacementOfOneNode(t *testing.T) {
	known, err := placement.First([]placement.Node{{ID: "n1", Weight: 1}}, 1, "test")
	if err != nil {
		t.Fatal(err)
	}
	n := testNode()
	n.Placement = func() *placement.Document { return known }
	n.Is = func(id, disk string) bool { return id == "n1" && disk == "d1" }
	h := New(n)
	for query, code := range map[string]int{
		"":                 200,
		"?node=n1&disk=d1": 200,
		"?node=n1&disk=d2": 503,
		"?node=n2&disk=d1": 503,
	} {
		if w := do(h, "GET", "/placement"+query); w.Code != code {
			t.Errorf("GET /placement%s = %d %s, want %d", query, w.Code, w.Body, code)
		}
	}
}

func TestLocal(t *testing.T) {
	version := record.Version{HLC: 1, Writer: 2}
	held := map[string]record.Record{
		"text": {Version: version, Type: "text/plain", Value: []byte(`a"b`)},
		"bin":  {Version: version, Value: []byte{0xff}},
		"gone": {Version: version, Deleted: true},
	}
	n := testNode()
	n.Local = func(key string) (Local, bool, error) {
		if key == "damaged" {
			return Local{}, false, errors.New("checksum")
		}
		r, ok := held[key]
		return Local{Record: r, Slot: 12, State: "settled"}, ok, nil
	}
	h := New(n)
	const stored = `"version":"0000000000000001-0000000000000002","deleted":false,` +
		`"slot":12,"state":"settled"}`
	deleted := strings.Replace(stored, "false", "true", 1)
	for key, want := range map[string]string{
		"text": `{"success":true,"key":"text","value":"a\"b","type":"text/plain",` + stored,
		"bin":  `{"success":true,"key":"bin","value":"/w==","encoding":"base64",` + stored,
		"gone": `{"success":true,"key":"gone",` + deleted,
	} {
		w := do(h, "GET", "/local/"+key)
		if w.Code != 200 || w.Body.String() != want {
			t.Errorf("GET /local/%s = %d %s, want 200 %s", key, w.Code, w.Body, want)
		}
		if etag := w.Header().Get("ETag"); etag != `"`+version.String()+`"` {
			t.Errorf("GET /local/%s has the ETag %s, want the version", key, etag)
		}
	}
	w := do(h, "GET", "/local/damaged")
	if w.Code != 500 || !json.Valid(w.Body.Bytes()) {
		t.Errorf("GET of a damaged record = %d %s, want 500 and JSON", w.Code, w.Body)
	}
	if strings.Contains(w.Body.String(), "checksum") {
		t.Errorf("GET of a damaged record tells the cause: %s", w.Body)
	}
}

// The wire's handler gets the connection for itself.
func TestWireTakesTheConnectionOver(t *testing.T) {
	const (
		upgrade  = "GET /wire HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: ringkv\r\n\r\n"
		upgraded = "HTTP/1.1 101 Switching Protocols\r\n\r\nframes"
	)
	n := testNode()
	n.Wire = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Errorf("Hijack = %v", err)
			return
		}
		defer c.Close()
		wrapped, ok := c.(interface{ Bare() net.Conn }) // the wire looks for this
		if !ok {
			t.Errorf("the handler gets a %T, which hides the TCP connection", c)
		} else if _, ok := wrapped.Bare().(*net.TCPConn); !ok {
			t.Errorf("Bare returns a %T, want the TCP connection", wrapped.Bare())
		}
		if _, err := io.WriteString(c, upgraded); err != nil {
			t.Errorf("write: %v", err)
		}
	})
	c, err := (&net.Dialer{}).DialContext(context.Background(), "tcp", serve(t, New(n)))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, upgrade); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(c)
	if string(got) != upgraded {
		t.Errorf("read %q (%v), want %q", got, err, upgraded)
	}
}
