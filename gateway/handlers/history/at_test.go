package history

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// aDay is what happened to some keys from noon on.
func aDay() []asof.Line {
	return []asof.Line{
		{Key: "app/a", Version: minute(1), Value: []byte("one"), Type: []byte("text/plain")},
		{Key: "app/a", Version: minute(5), Value: []byte("two"), Flags: 7},
		{Key: "app/a", Version: minute(9), Deleted: true},
		{Key: "app/b/c", Version: minute(2), Value: []byte("\xff\x00")},
		{Key: "app/b/d", Version: minute(2), Value: []byte("d"), Expires: noon.Unix() + 240},
		{Key: "app/b/d", Version: minute(4), Deleted: true},
		{Key: "any/bytes", Version: minute(8), Type: []byte("a/b;c=\xe9")},
		{Key: "bad", Version: minute(3), Damaged: true},
		{Key: "food", Version: minute(3), Value: []byte("f")},
		{Key: "stored/again", Version: minute(3), Value: []byte("s")},
		{Key: "stored/again", Version: minute(6), Origin: minute(3), Value: []byte("s")},
	}
}

func TestAt(t *testing.T) {
	f := &fake{lines: aDay(), since: noon}
	r := serve(t, f)
	for _, tt := range []struct {
		line, header string
		code         int
		want         string // a part of the body, or a header of the answer
	}{
		{"GET /at/2025-03-01T12:01:00Z/kv/app/a", "", 200, `"value":"one","version":"` +
			minute(1).String()},
		{"GET /at/2025-03-01T12:00:59.9999Z/kv/app/a", "", 404, "had no value at that time"},
		{"GET /at/2025-03-01T12:04:59Z/kv/app/a?raw", "", 200, "one"},
		{"GET /at/2025-03-01T12:04:59Z/kv/app/a?raw", "", 200, "Content-Type: text/plain"},
		{"GET /at/2025-03-01T12:04:59Z/kv/app/a?raw", "", 200, "Cache-Control: no-cache"},
		{"GET /at/2025-03-01T12:04:59Z/kv/app/a", "", 200, `Etag: "` + minute(1).String() + `"`},
		{"GET /at/2025-03-01T12:04:59Z/kv/app/a", `If-None-Match: "` + minute(1).String() + `"`, 304, ""},
		{"HEAD /at/2025-03-01T12:04:59Z/kv/app/a", "", 200, "Etag: "},
		{"GET /at/2025-03-01T12:05:00Z/kv/app/a", "", 200, "Ringkv-Flags: 7"},
		{"GET /at/2025-03-01T12:09:00Z/kv/app/a", "", 404, "Ringkv-At: 2025-03-01T12:09:00Z"},
		{"GET /at/2025-03-01T13:04:59+01:00/kv/app/a", "", 200, "Ringkv-At: 2025-03-01T12:04:59Z"},
		{"GET /at/2025-03-01T13:04:59%2B01:00/kv/app/a", "", 200, `"one"`},
		{"GET /at/2025-03-01T13:04:59%252B01:00/v1/kv/app/a?raw", "", 200, "one"}, // Consul's clients
		{"GET /at/2025-03-01%2012:04:59%20UTC/kv/app/a", "", 200, `"one"`},
		{"GET /at/2025-03-01T12:05Z/kv/app/a", "", 200, `"two"`},
		{"GET /at/2025-03-01T13:04:59+0100/kv/app/a", "", 200, `"one"`},
		{"GET /log/app/a?since=2025-03-01T13:04:59+0100", "", 200, "Since: 2025-03-01T12:04:59"},
		{"GET /log/app/a?since=2025-03-01+13:04:59++0100", "", 200, "Since: 2025-03-01T12:04:59"},
		{"GET /log/app/a?since=2025-03-01+12:04", "", 400, "with its zone"},
		{"GET /at/1740830699/kv/app/a", "", 200, `"one"`},
		{"GET /at/1740830700.000/kv/app/a", "", 200, `"two"`},
		{"GET /at/" + minute(5).String() + "/kv/app/a", "", 200, `"two"`},
		{"GET /at/" + minute(5).String() + "/v1/kv/app/a?raw", "", 200, "two"},
		{"GET /at/1740830699/kv/app/b/c", "", 200, `"value":"/wA=","encoding":"base64"`},
		{"GET /at/1740830580.5/kv/app/b/d", "", 200, "Ringkv-Ttl: 60s"},
		{"GET /at/1740830640/kv/app/b/d", "", 404, ""},
		{"GET /at/1740830880/kv/any/bytes?raw", "", 200, "Content-Type: a/b;c=\xe9"},
		{"GET /at/1740830699/kv/bad", "", 500, "damaged"},
		{"GET /at/1740830760/kv/stored/again", "", 200, `"version":"` + minute(3).String()},

		{"GET /at/1740830640/v1/kv/?keys", "", 200,
			`["app/a","app/b/c","bad","food","stored/again"]`},
		{"GET /at/1740830640/v1/kv/?keys&separator=/", "", 200, `["app/","bad","food","stored/"]`},
		{"GET /at/1740830640/v1/kv/app/?keys&separator=/", "", 200, `["app/a","app/b/"]`},
		{"GET /at/1740830640/v1/kv/app/?recurse", "", 200, `"Value":"b25l"`},
		{"GET /at/1740830640/v1/kv/app/?recurse", "", 200, "Cache-Control: no-store"},
		{"GET /at/1740830640/v1/kv/?recurse", "", 500, "damaged"},
		{"GET /at/1740830400/v1/kv/?recurse", "", 404, ""},
		{"GET /at/1740830400/v1/kv/app/a", "", 404, "X-Consul-Index: 1"},
		{"GET /at/1740830640/v1/kv/app//a", "", 307, "Location: /at/1740830640/v1/kv/app/a"},
		{"GET /at/1740830640/v1/kv/app/a?dc=dc1", "", 501, ""},

		{"PUT /at/1740830640/kv/app/a", "", 405, "Allow: GET, HEAD"},
		{"DELETE /at/1740830640/kv/app/a", "", 405, "method_not_allowed"},
		{"PUT /at/1740830640/v1/kv/app/a", "", 405, "Allow: OPTIONS,GET"},
		{"DELETE /at/1740830640/v1/kv/app/?recurse", "", 405, "take /at/TIME out of CONSUL_HTTP_ADDR"},
		{"PROPFIND /at/1740830640/kv/app/a", "", 405, ""},
		{"GET /at/1740830640/v1/health/service/web", "", 501, "only /v1/kv/"},
		{"PUT /at/1740830640/v1/txn", "", 501, "only /v1/kv/"},
		{"PUT /at/1740830640/v1/session/create", "", 501, "only /v1/kv/"},
		{"GET /at/1740830640//v1/kv/app/a", "", 501, "must not end in a slash"},
		{"GET /at/1740830640/%76%31/kv/app/a", "", 501, ""},
		{"GET /at/1740830640/ring", "", 404, "nothing at this path"},
		{"GET /at/1740830640", "", 404, "nothing at this path"},
		{"GET /at/", "", 404, "nothing at this path"},

		{"GET /at/1740830399/kv/app/a", "", 410, `known since 2025-03-01T12:00:00Z"`},
		{"GET /at/1740830399/v1/kv/?recurse", "", 410, "known since"},
		{"GET /at/12:04/kv/app/a", "", 400, "this is no time"},
		{"GET /at/2025-03-01T12:04:59/kv/app/a", "", 400, "with its zone"},
		{"GET /at/2025-03-01T12:04:59/v1/kv/app/?keys", "", 400, "with its zone"},
		{"GET /at/1740830640000/kv/app/a", "", 400, "milliseconds"},
		{"GET /at/1740830640.0000000001/kv/app/a", "", 400, "no time"},
		{"GET /at//kv/app/a", "", 400, "no time"},
		{"GET /at/2999-01-01T00:00:00Z/kv/app/a", "", 400, "hasn't come yet"},
		{"GET /at/1740830640/kv/", "", 400, "bad_key"},
		{"GET /at/1740830640/kv/app/a?recurse", "", 501, ""},
	} {
		var headers []string
		if tt.header != "" {
			headers = append(headers, tt.header)
		}
		w := ask(r, tt.line, headers...)
		if got := headersOf(w.Header()) + w.Body.String(); w.Code != tt.code ||
			!strings.Contains(got, tt.want) {
			t.Errorf("%s = %d %s, want %d with %s", tt.line, w.Code, got, tt.code, tt.want)
		}
	}
}

func headersOf(h http.Header) string {
	var b bytes.Buffer
	_ = h.Write(&b)
	return strings.ReplaceAll(b.String(), "\r", "")
}

// A list of the past has every key once, however little each answer has.
func TestPagesOfThePast(t *testing.T) {
	tier.CI(t)
	f := &fake{most: 7}
	var want []string
	for i := range 2500 {
		key := fmt.Sprintf("many/%04d", i)
		f.lines = append(f.lines, asof.Line{Key: key, Version: minute(1), Value: []byte{'v'}},
			asof.Line{Key: key, Version: minute(3), Deleted: true})
		if i%3 == 0 { // deleted before
			f.lines = append(f.lines, asof.Line{Key: key, Version: minute(2), Deleted: true})
		} else {
			want = append(want, key)
		}
	}
	r := serve(t, f)
	for _, query := range []string{"?keys", "?recurse", "?keys&per_page=100",
		"?recurse&per_page=833"} {
		var got []string
		for token := ""; ; {
			w := ask(r, "GET /at/"+minute(2).String()+"/v1/kv/many/"+query+token)
			var keys []string
			var entries []struct{ Key string }
			if strings.Contains(query, "keys") {
				decode(t, w, &keys)
			} else {
				decode(t, w, &entries)
			}
			for _, e := range entries {
				keys = append(keys, e.Key)
			}
			got = append(got, keys...)
			if token = w.Header().Get("X-Consul-NextToken"); token == "" {
				break
			}
			token = "&next_token=" + token
		}
		if !slices.Equal(got, want) {
			t.Errorf("GET %s has %d keys, want %d", query, len(got), len(want))
		}
	}
}

func decode(t *testing.T, w *httptest.ResponseRecorder, into any) {
	t.Helper()
	if err := json.Unmarshal(w.Body.Bytes(), into); err != nil || w.Code != 200 {
		t.Fatalf("%d %.200s: %v", w.Code, w.Body, err)
	}
}

// Clients that wait for a change wait their full time: otherwise they would ask without a pause.
func TestThePastDoesNotChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		f := &fake{lines: []asof.Line{{Key: "a", Version: record.At(now), Value: []byte("v")}}}
		r := serve(t, f)
		at := fmt.Sprintf("GET /at/%d/v1/kv/", now.Unix())
		for path, want := range map[string]struct {
			code int
			took time.Duration
		}{
			"a?index=1&wait=1m":         {200, time.Minute},
			"a?index=5":                 {200, 5 * time.Minute},
			"none?index=1&wait=1m":      {404, time.Minute},
			"?recurse&index=1&wait=1m":  {200, time.Minute},
			"?keys&index=1&wait=1m":     {200, time.Minute},
			"a?wait=1m":                 {200, 0},
			"a?index=0&wait=1m&recurse": {200, 0},
		} {
			began := time.Now()
			w := ask(r, at+path)
			took := time.Since(began)
			if w.Code != want.code || took < want.took || took > want.took*17/16 {
				t.Errorf("%s%s = %d after %v, want %d after %v", at, path, w.Code, took, want.code, want.took)
			}
		}
	})
}

func TestNobodyKnowsThePast(t *testing.T) {
	f := &fake{err: func(int) error {
		return &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, Detail: "1 of 2 needed"}
	}}
	r := serve(t, f)
	for line, want := range map[string]string{
		"GET /at/1740830640/kv/a":         `503 "error":"quorum_unavailable"`,
		"GET /at/1740830640/v1/kv/a":      `500 1 of 2 needed (quorum_unavailable)`,
		"GET /at/1740830640/v1/kv/?keys":  `500 1 of 2 needed (quorum_unavailable)`,
		"GET /log/a":                      `503 "outcome":"none"`,
		"GET /log/app/?since=1740830640":  `503 "error":"quorum_unavailable"`,
		"POST /undo/a?to=1740830640":      `503 "outcome":"none"`,
		"POST /undo/a?to=2999-01-01":      `400 `,
		"GET /log/a?since=last%20tuesday": `400 `,
	} {
		w := ask(r, line, "If-Match: *")
		code, part, _ := strings.Cut(want, " ")
		if fmt.Sprint(w.Code) != code || !strings.Contains(w.Body.String(), part) {
			t.Errorf("%s = %d %s, want %s", line, w.Code, w.Body, want)
		}
	}
}

// A crowd is a Source that counts the questions under way.
type crowd struct{ now, most atomic.Int64 }

func (c *crowd) Changes(context.Context, asof.Query) ([]asof.Line, *asof.Place, error) {
	c.most.Store(max(c.most.Load(), c.now.Add(1)))
	defer c.now.Add(-1)
	time.Sleep(time.Second)
	return nil, nil, nil
}

// However many ask, few questions are under way: each may take much memory.
func TestQuestionsTakeTurns(t *testing.T) {
	for path, want := range map[string]int64{"/at/1/kv/a": keysAtOnce, "/log/a/?since=1": pagesAtOnce} {
		synctest.Test(t, func(t *testing.T) {
			c := new(crowd)
			r := serveFrom(t, c, nil)
			var asking sync.WaitGroup
			for range 10 * keysAtOnce {
				asking.Go(func() { ask(r, "GET "+path) })
			}
			asking.Wait()
			if most := c.most.Load(); most != want {
				t.Errorf("%s: there are %d questions at a time, want %d", path, most, want)
			}
		})
	}
}
