package httpapi

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func quiet() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }

const maxValue = 64 << 10 // bytes, in these tests

// A row is a request as bytes, and what has to come of it.
type row struct {
	name    string
	request string
	fin     bool // the client sends no more, and says so
	status  int
	err     string // the `error` in the body, "" where there is none
	allow   string // the methods in Allow
	key     string // the answer is about this key
	value   string // a PUT that succeeds stores this
	closes  bool   // the connection ends with the answer
	goOn    bool   // the server says "100 Continue" first
}

// This sends to /kv/ what no client should. Each request must get its answer and store nothing, and
// the server must go on without a leak.
func TestBadInput(t *testing.T) {
	tier.CI(t)
	store := clustertest.NewStore(t)
	h := newTestRouter(t, store, Limits{MaxValue: maxValue})
	h.Values().pieceTime = 500 * time.Millisecond
	addr := serve(t, h, 1000, nil)
	get(t, addr, "/kv/warm-up")
	for _, r := range slices.Concat(pathRows(), methodRows(), headerRows(), bodyRows()) {
		t.Run(r.name, func(t *testing.T) {
			defer noGoroutineLeft(t, goleak.IgnoreCurrent())
			writes := countWrites(store)
			r.run(t, addr)
			r.checkStored(t, store, writes.Load())
			get(t, addr, "/kv/still-there")
		})
	}
}

// noGoroutineLeft waits until all goroutines but those that were there are gone. net/http lingers
// for half a second where it closes on a client that is still sending.
func noGoroutineLeft(t *testing.T, there goleak.Option) {
	t.Helper()
	deadline := time.Now().Add(testTimeout)
	err := goleak.Find(there)
	for err != nil && time.Now().Before(deadline) {
		err = goleak.Find(there)
	}
	if err != nil {
		t.Errorf("goroutines left: %v", err)
	}
}

func (r *row) run(t *testing.T, addr string) {
	c := dial(t, addr)
	defer hangUp(t, c)
	go sendAll(c, r.request, r.fin)
	in := bufio.NewReader(c)
	resp, body, goOn := readAnswer(t, in)
	if goOn != r.goOn {
		t.Errorf("100 Continue: %v, want %v", goOn, r.goOn)
	}
	if resp.StatusCode != r.status {
		t.Fatalf("answer %d %s, want %d", resp.StatusCode, body, r.status)
	}
	if r.err != "" || r.key != "" {
		r.checkBody(t, resp, body)
	}
	if r.allow != "" && resp.Header.Get("Allow") != r.allow {
		t.Errorf("Allow %q, want %q", resp.Header.Get("Allow"), r.allow)
	}
	if r.closes {
		if n, err := in.Discard(1); n > 0 || err == nil {
			t.Errorf("the connection goes on, want it closed")
		}
	}
}

// checkStored makes sure that a good PUT is stored once and whole, and that nothing else is stored
// at all.
func (r *row) checkStored(t *testing.T, store *clustertest.Store, writes int64) {
	t.Helper()
	want := int64(0)
	if r.status == http.StatusPreconditionFailed && !strings.HasPrefix(r.request, "GET ") {
		want = 1 // only the coordinator can tell
	}
	if r.status == http.StatusOK && strings.HasPrefix(r.request, "PUT ") {
		want = 1
		if stored := store.Held(r.key); string(stored.Value) != r.value {
			t.Errorf("stored %d bytes under %q, want %d", len(stored.Value), r.key, len(r.value))
		}
	}
	if writes != want {
		t.Errorf("%d writes, want %d", writes, want)
	}
}

func (r *row) checkBody(t *testing.T, resp *http.Response, body []byte) {
	t.Helper()
	var e struct {
		Success           *bool
		Key, Error, Title string
		Detail, Outcome   string
		Status            int
	}
	if err := json.Unmarshal(body, &e); err != nil || e.Success == nil {
		t.Fatalf("body %q: %v", body, err)
	}
	if r.key != "" && e.Key != r.key {
		t.Errorf("key %q, want %q", e.Key, r.key)
	}
	if r.err == "" {
		return
	}
	if e.Error != r.err || e.Status != resp.StatusCode || *e.Success || e.Title == "" ||
		e.Detail == "" || e.Outcome != "none" || len(body) >= 1024 {
		t.Errorf("error body %s, want error %q, status %d, outcome none",
			body, r.err, resp.StatusCode)
	}
	limits := map[string]string{"value_too_large": fmt.Sprint(" ", maxValue, " ")}
	if !strings.Contains(e.Detail, r.allow) || !strings.Contains(e.Detail, limits[r.err]) {
		t.Errorf("%s doesn't say what to send: %s%s", e.Detail, r.allow, limits[r.err])
	}
	if got := resp.Header.Get("Content-Type"); got != "application/problem+json" {
		t.Errorf("Content-Type %q, want application/problem+json", got)
	}
}

func hangUp(t *testing.T, c net.Conn) {
	if err := c.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
}

// sendAll sends a request as far as the server takes it: it may well have answered and closed
// before the end.
func sendAll(c net.Conn, request string, fin bool) {
	if _, err := io.WriteString(c, request); err == nil && fin {
		_ = c.(*net.TCPConn).CloseWrite()
	}
}

// readAnswer reads the answer that counts; goOn reports whether "100 Continue" came before it.
func readAnswer(t *testing.T, in *bufio.Reader) (resp *http.Response, body []byte, goOn bool) {
	t.Helper()
	for {
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatalf("no answer: %v", err)
		}
		if resp.StatusCode == http.StatusContinue {
			goOn = true
			continue
		}
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatalf("answer %d cut short: %v", resp.StatusCode, err)
		}
		return resp, body, goOn
	}
}

// get makes sure that the server still serves.
func get(t *testing.T, addr, path string) {
	t.Helper()
	c := dial(t, addr)
	defer hangUp(t, c)
	sendAll(c, "GET "+path+" HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", false)
	if resp, body, _ := readAnswer(t, bufio.NewReader(c)); resp.StatusCode != http.StatusNotFound ||
		!strings.Contains(string(body), `"not_found"`) {
		t.Fatalf("GET %s = %d %s, want 404 not_found", path, resp.StatusCode, body)
	}
}
