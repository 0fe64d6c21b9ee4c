package httpapi

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

// Each path belongs to the route that it names as it was sent. Nothing in it is decoded, cleaned or
// redirected before. a//b and a/b are two keys, and /%6bv/a is none.
func TestPathsAreTakenAsTheyWereSent(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := NewRouter(reg, quiet())
	here := func(route string) Handler {
		return func(w http.ResponseWriter, r *http.Request) error {
			Text(w, http.StatusOK, fmt.Sprintf("%s has %q", route, r.URL.Path))
			return nil
		}
	}
	r.Get("/kv/", here("kv"))
	r.Handle("PUT", "/kv/", here("put"))
	r.Get("/ring", here("ring"))
	r.Open.Get("/ring/owners", here("owners"))
	r.Handle("POST", "/leave", here("leave"))
	r.Any("/v1/kv", here("consul's root"))
	r.Any("/v1/kv/", here("consul's kv"))
	r.Rest("others", func(r *http.Request) bool {
		return strings.HasPrefix(r.URL.Path, "/v1/")
	}, here("others"))
	addr := serve(t, r, 100, nil)
	for _, tt := range []struct {
		line string
		code int
		want string // the body, Allow with a 405, or the error of a 404
	}{
		{"GET /kv/a", 200, `kv has "/kv/a"`},
		{"HEAD /kv/a", 200, ""},
		{"PUT /kv/a", 200, `put has "/kv/a"`},
		{"GET /kv/", 200, `kv has "/kv/"`},
		{"GET /kv//", 200, `kv has "/kv//"`},
		{"GET /kv//x", 200, `kv has "/kv//x"`},
		{"GET /kv/a/", 200, `kv has "/kv/a/"`},
		{"GET /kv/a//b", 200, `kv has "/kv/a//b"`},
		{"GET /kv/a%2Fb", 200, `kv has "/kv/a/b"`},
		{"GET /kv/%2F", 200, `kv has "/kv//"`},
		{"GET /kv/%41", 200, `kv has "/kv/A"`},
		{"GET /kv/a+b%2B", 200, `kv has "/kv/a+b+"`},
		{"GET /kv/%2541", 200, `kv has "/kv/%41"`},
		{"GET /kv/../ring", 200, `kv has "/kv/../ring"`},
		{"GET /kv/:key", 200, `kv has "/kv/:key"`},
		{"GET /kv/*key", 200, `kv has "/kv/*key"`},
		{`GET /kv/a"b`, 200, `kv has "/kv/a\"b"`},
		{`GET /%6bv/a"b`, 200, `kv has "/kv/a\"b"`}, // net/url gives up what was sent here
		{"GET /ring", 200, `ring has "/ring"`},
		{"GET /ring?a//b", 200, `ring has "/ring"`},
		{"GET /ring/owners", 200, `owners has "/ring/owners"`},
		{"GET http://elsewhere/ring", 200, `ring has "/ring"`},
		{"POST /leave", 200, `leave has "/leave"`},
		{"GET /v1/kv", 200, `consul's root has "/v1/kv"`},
		{"GET /v1/kv/", 200, `consul's kv has "/v1/kv/"`},
		{"GET /v1/kv//a%2F", 200, `consul's kv has "/v1/kv//a/"`},
		{"DELETE /v1/kv/a", 200, `consul's kv has "/v1/kv/a"`},
		{"OPTIONS /v1/kv/a", 200, `consul's kv has "/v1/kv/a"`},
		{"PROPFIND /v1/kv/a", 200, `consul's kv has "/v1/kv/a"`},
		{"get /v1/kv", 200, `consul's root has "/v1/kv"`},
		{"GET /v1/kvs", 200, `others has "/v1/kvs"`},
		{"GET /v1/%6bv/a", 200, `others has "/v1/kv/a"`},
		{"POST /%76%31/", 200, `others has "/v1/"`},

		{"GET /", 404, "not_found"},
		{"GET *", 404, "not_found"},
		{"GET http://elsewhere", 404, "not_found"},
		{"GET /kv", 404, "not_found"},
		{"GET /kv%2Fa", 404, "not_found"},
		{"GET /%6bv/a", 404, "not_found"},
		{"GET //kv/a", 404, "not_found"},
		{"GET /KV/a", 404, "not_found"},
		{"GET /x/../ring", 404, "not_found"},
		{"GET /ring/", 404, "not_found"},
		{"GET /Ring", 404, "not_found"},
		{"GET /%72ing", 404, "not_found"},
		{"GET /ring/owners/", 404, "not_found"},
		{"GET /ring/owner", 404, "not_found"},
		{"GET /v1", 404, "not_found"},
		{"PROPFIND /", 404, "not_found"},

		{"POST /kv/a", 405, "GET, HEAD, PUT"},
		{"POST /kv/../v1/a", 405, "GET, HEAD, PUT"},
		{"put /kv/a", 405, "GET, HEAD, PUT"},
		{"DELETE /ring", 405, "GET, HEAD"},
		{"GET /leave", 405, "POST"},
		{"HEAD /leave", 405, "POST"},
	} {
		c := dial(t, addr)
		if _, err := io.WriteString(c, tt.line+" HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		method, _, _ := strings.Cut(tt.line, " ")
		resp, err := http.ReadResponse(bufio.NewReader(c), &http.Request{Method: method})
		if err != nil {
			t.Fatalf("%s: %v", tt.line, err)
		}
		body, err := io.ReadAll(resp.Body)
		got := string(body)
		switch {
		case resp.StatusCode == 405:
			got = resp.Header.Get("Allow")
		case resp.StatusCode == 404 && strings.Contains(got, `"error":"`+tt.want+`"`):
			got = tt.want
		}
		if err != nil || resp.StatusCode != tt.code || (method != "HEAD" && got != tt.want) {
			t.Errorf("%s = %d %q (%v), want %d %q", tt.line, resp.StatusCode, got, err, tt.code,
				tt.want)
		}
	}
	for _, labels := range [][]string{{"/kv", "PUT", "ok"}, {"/v1/kv", "DELETE", "ok"},
		{"/v1/kv", "any", "ok"}, {"others", "any", "ok"}, {"none", "any", "not_found"},
		{"none", "any", "method_not_allowed"}, {"/ring/owners", "GET", "ok"}} {
		if testutil.ToFloat64(r.metrics.requests.WithLabelValues(labels...)) == 0 {
			t.Errorf("no request is counted with the labels %q", labels)
		}
	}
}
