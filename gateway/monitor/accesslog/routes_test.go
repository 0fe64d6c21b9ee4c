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

func TestALineClaimsNoMoreKeysThanItsRequestNamed(t *testing.T) {
	denied, named := httpapi.Forbidden.WithDetail(""), []string{"app/a"}
	for _, c := range []struct {
		method, route, target, body, ifMatch string
		keys                                 []string // what the handler finds in the body
		err                                  error
		want                                 string // the action, and the key or prefix
	}{
		{method: "POST", route: "/apply/", target: "/apply/", keys: named, want: "write"},
		{method: "POST", route: "/apply/", target: "/apply/", err: denied, want: "write"},
		{method: "POST", route: "/apply/", target: "/apply/app/", keys: named, want: "write"},
		{method: "POST", route: "/apply/", target: "/apply/app/", want: "write"},
		{method: "POST", route: "/apply/", target: "/apply/app/", keys: named, err: denied, want: "write"},
		{method: "POST", route: "/apply/", target: "/apply/app/", err: denied, want: "write prefix=app/"},
		{method: "POST", route: "/apply/", target: "/apply/app/?recurse", want: "write prefix=app/"},
		{method: "POST", route: "/apply/", target: "/apply/app/?recurse&dry-run", want: "dry-run prefix=app/"},
		{method: "POST", route: "/apply/", target: "/apply/app/?dry-run", keys: named, want: "dry-run"},
		{method: "POST", route: "/mirrors/", target: "/mirrors/app/", keys: named, want: "write"},
		{method: "PUT", route: "/rollouts/", target: "/rollouts/app/?id=1", keys: named, want: "write"},
		{method: "POST", route: "/undo/", target: "/undo/", body: "{}", keys: named, want: "write"},
		{method: "POST", route: "/undo/", target: "/undo/app/", body: "{}", keys: named, want: "write"},
		{method: "POST", route: "/undo/", target: "/undo/app/", want: "write key=app/"},
		{method: "POST", route: "/undo/", target: "/undo/app/", body: "{}", ifMatch: "*", want: "write key=app/"},
		{method: "POST", route: "/undo/", target: "/undo/?key=app/", body: "{}", want: "write key=app/"},
		{method: "POST", route: "/undo/", target: "/undo/app/a", body: "{}", want: "write key=app/a"},
		{method: "POST", route: "/folders", target: "/folders?to=ringkv", err: denied, want: "write"},
		{method: "POST", route: "/folders", target: "/folders?to=ringkv&folder=", want: "write prefix="},
		{method: "GET", route: "/export", target: "/export?key=", err: denied, want: "read key="},
		{method: "GET", route: "/past/", target: "/past/?key=&prefix=app/", want: "read prefix=app/"},
		{method: "POST", route: "/past/", target: "/past/?key=&prefix=app/", body: `["a"]`, want: "read prefix=app/"},
	} {
		var out bytes.Buffer
		router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		router.Handle(c.method, c.route, func(_ http.ResponseWriter, r *http.Request) error {
			NoteWrites(r.Context(), c.keys)
			return c.err
		})
		r := httptest.NewRequest(c.method, c.target, strings.NewReader(c.body))
		if c.ifMatch != "" {
			r.Header.Set("If-Match", c.ifMatch)
		}
		log := &Log{Handler: slog.NewJSONHandler(&out, nil), IsPeer: func(*http.Request) bool { return false },
			Accessor: func(context.Context, string) string { return "" }}
		log.Wrap(router, router).ServeHTTP(httptest.NewRecorder(), r)
		var line struct {
			Action      string
			Key, Prefix *string
			Keys        []string `json:"write_keys"`
		}
		if err := json.Unmarshal(out.Bytes(), &line); err != nil {
			t.Fatal(err)
		}
		got := line.Action
		if line.Key != nil {
			got += fmt.Sprint(" key=", *line.Key)
		}
		if line.Prefix != nil {
			got += fmt.Sprint(" prefix=", *line.Prefix)
		}
		if got != c.want || !slices.Equal(line.Keys, c.keys) {
			t.Errorf("%s %s logs %s, want %s and the keys %q", c.method, c.target, &out, c.want, c.keys)
		}
	}
}
