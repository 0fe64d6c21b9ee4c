package httpapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestPages(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := NewRouter(reg, quiet())
	r.Open.Get("/health-check", Health(func() HealthPage {
		return HealthPage{ID: "gw-1", State: Ready,
			Lines: []string{"gateway: gw-1  version: 1.0", "ring: 3 nodes"}}
	}))
	r.Open.Get("/metrics", Metrics(reg))
	r.Get("/key", func(w http.ResponseWriter, r *http.Request) error {
		key, bad := QueryKey(r)
		if bad != nil {
			return bad
		}
		return JSON(w, http.StatusOK, map[string]string{"key": key})
	})
	for _, tt := range []struct {
		line string
		code int
		body string // a part of it
	}{
		{"GET /key?key=a%2Fb", 200, `"key": "a/b"`},
		{"GET /key?x&key=a;b&key=c", 200, `"key": "a;b"`},
		{"GET /key?key=%zz", 400, `"bad_key"`},
		{"GET /key", 400, `"bad_key"`},
		{"GET /key", 400, `name a key: /key?key=mykey1`},
		{"GET /key?key=%00", 400, `"bad_key"`},
		{"GET /health-check", 200, "status: ready\ngateway: gw-1  version: 1.0\nring: 3 nodes\n"},
		{"GET /health-check?node=gw-1", 200, "status: ready\n"},
		{"GET /health-check?node=gw-2", 503,
			"another node is asked for: this is gw-1\nstatus: failed\n"},
		{"GET /health-check?node=gw-1;gw-2", 503,
			"another node is asked for: this is gw-1\nstatus: failed\n"},
		{"GET /metrics", 200,
			`ringkv_http_requests_total{method="GET",outcome="not_ready",route="/health-check"} 2`},
		{"POST /key", 405, `"method_not_allowed"`},
		{"DELETE /health-check", 405, `"method_not_allowed"`},
	} {
		if w := do(r, tt.line, nil); w.Code != tt.code ||
			!strings.Contains(w.Body.String(), tt.body) {
			t.Errorf("%s = %d %s, want %d with %s", tt.line, w.Code, w.Body, tt.code, tt.body)
		}
	}
}

// The page stays below 1 KiB and begins with the reason, whatever the parts of it are.
func TestHealthPageIsBounded(t *testing.T) {
	long := strings.Repeat("é\n\"", 1000)
	p := HealthPage{ID: "n", State: Failed, Reason: "disk " + long,
		Lines: []string{long, long, long, long, "last"}}
	got := p.text()
	if len(got) >= 1024 || !strings.HasPrefix(got, "disk é") {
		t.Errorf("page of %d bytes: %q", len(got), got)
	}
	if lines := strings.Count(got, "\n"); lines != 2+len(p.Lines) {
		t.Errorf("%d lines, want one each for reason, state and %d others", lines, len(p.Lines))
	}
	if again := p.text(); again != got {
		t.Errorf("page changed from %q to %q", got, again)
	}
	p.Lines = slices.Repeat([]string{strings.Repeat("v", 1000)}, 10) // more than there is room for
	if got := p.text(); len(got) >= 1024 || !strings.HasSuffix(got, "v…\n") {
		t.Errorf("page of %d bytes: %q, want whole lines, as far as there is room", len(got), got)
	}
}

var failures = []*Outcome{BadKey, BadRequest, Forbidden, NotFound, MethodNotAllowed, BodyTimeout,
	Conflict, Gone, LengthRequired, PreconditionFailed, ValueTooLarge, KeyTooLong, HeadersTooLarge,
	ExpectationFailed, Internal, NotSupported, VersionNotSupported, NoRing, QuorumUnavailable,
	Overloaded, NotReady, OutcomeUnknown}

// An error is below 1 KiB, and valid JSON, whatever the key and the detail are.
func FuzzProblem(f *testing.F) {
	f.Add("a", "1 of 2 needed")
	f.Add(strings.Repeat(`"`, MaxKey), strings.Repeat("\x00", 2000))
	f.Add(strings.Repeat("é", 300), strings.Repeat("é\xff", 500))
	f.Fuzz(func(t *testing.T, key, detail string) {
		if _, bad := checkKey(key); bad != nil {
			return
		}
		for _, o := range failures {
			body := Problem{Outcome: o, Key: key, Detail: detail}.body()
			var got struct{ Key *string }
			if err := json.Unmarshal(body, &got); err != nil || len(body) >= 1024 {
				t.Fatalf("%d bytes %q: %v", len(body), body, err)
			}
			if got.Key != nil && *got.Key != key {
				t.Fatalf("key %q became %q", key, *got.Key)
			}
			if got.Key == nil && len(key) < 64 {
				t.Fatalf("key %q was left out of %q", key, body)
			}
		}
	})
}

func TestAHealthPageKeepsTheAdviceOfALongReason(t *testing.T) {
	for _, runes := range []int{200, 450, 5000} {
		reason := "cause " + strings.Repeat("é", runes) + ": what to do"
		text := HealthPage{State: Starting, Reason: reason, Lines: []string{reason}}.text()
		first, _, _ := strings.Cut(text, "\n")
		hasBothEnds := strings.HasPrefix(first, "cause é") && strings.HasSuffix(first, "é: what to do")
		if !hasBothEnds || len(text) > maxHealth || (len(reason) <= maxReason && first != reason) {
			t.Errorf("a reason of %d bytes makes a page of %d: %s", len(reason), len(text), text)
		}
	}
}
