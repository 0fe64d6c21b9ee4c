package accesslog

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/httpapi"
)

// logOf returns the JSON log of one request to a route with the handler h.
func logOf(route, target string, isPeer bool, h httpapi.Handler) []byte {
	var out bytes.Buffer
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	router.Get(route, h)
	log := &Log{Handler: slog.NewJSONHandler(&out, nil), IsPeer: func(*http.Request) bool { return isPeer },
		Accessor: func(context.Context, string) string { return "" }}
	log.Wrap(router, router).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, target, nil))
	return out.Bytes()
}

func returning(err error) httpapi.Handler {
	return func(http.ResponseWriter, *http.Request) error { return err }
}

func TestOnlyRoutineRequestsAreLeftOut(t *testing.T) {
	for _, c := range []struct {
		route          string
		isPeer, logged bool
		err            error
	}{
		{"/readyz", false, false, nil},
		{"/readyz", false, true, httpapi.NotReady.WithDetail("")},
		{"/past/", true, false, nil},
		{"/past/", true, true, httpapi.Forbidden.WithDetail("")},
		{"/past/", false, true, nil},
		{"/kv/", true, true, nil},
	} {
		if line := logOf(c.route, c.route, c.isPeer, returning(c.err)); len(line) > 0 != c.logged {
			t.Errorf("%+v logs %q", c, line)
		}
	}
}

func TestALineNamesWhatTheHandlerReads(t *testing.T) {
	for _, c := range []struct{ route, target, want string }{
		{"/v1/kv/", "/v1/kv/?recurse&key=decoy", `"prefix":"",`},
		{"/export", "/export?prefix=decoy&key=a", `"key":"a",`},
		{"/export", "/export?key=decoy;&key=a", `"key":"a",`},
		{"/kv/", "/kv/?key=a//b", `"key":"a//b",`},
		{"/kv/", "/kv/a/b%C2%A0c", `"read_prefixes":["a/b"]`},
	} {
		if line := logOf(c.route, c.target, false, returning(nil)); !bytes.Contains(line, []byte(c.want)) {
			t.Errorf("%s logs %s, want %s", c.target, line, c.want)
		}
	}
}

func TestATruncatedListCoversEachKey(t *testing.T) {
	keys := []string{"odd/a\nb", "odd/\xff"}
	for i := range 5000 {
		keys = append(keys, fmt.Sprintf("app/%c%d", 'à'+i%2, i)) // both characters have the same first byte
	}
	text := logOf("/import", "/import", false, func(_ http.ResponseWriter, r *http.Request) error {
		NoteWrites(r.Context(), keys)
		return nil
	})
	var line struct {
		Keys      []string `json:"write_keys"`
		Prefixes  []string `json:"write_prefixes"`
		Truncated bool
	}
	if err := json.Unmarshal(text, &line); err != nil || len(text) > 8<<10 || !line.Truncated {
		t.Fatalf("the line has %d bytes: %.300s: %v", len(text), text, err)
	}
	if want := []string{"odd/a", "odd/", "app/"}; !slices.Equal(line.Prefixes, want) {
		t.Errorf("the prefixes are %q, want %q", line.Prefixes, want)
	}
	for _, key := range keys {
		covers := func(prefix string) bool { return strings.HasPrefix(key, prefix) }
		if !slices.Contains(line.Keys, key) && !slices.ContainsFunc(line.Prefixes, covers) {
			t.Fatalf("a search for %q misses the request", key)
		}
	}
}
