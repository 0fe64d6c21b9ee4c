package apply

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

var first = record.Version{HLC: 1, Writer: 1}

// A store has app/a and app/b, and notes what is written.
type store struct {
	source
	written []string
	err     error
	decides bool // the transaction would have a decision
}

func (s *store) Transact(_ context.Context, t coordinator.Transaction) (record.Version, error) {
	s.decides = !t.NoDecision
	records, err := t.Decide(map[string]record.Record{
		"app/a": {Version: record.Version{HLC: 2}, Origin: first, Value: []byte("a"), Type: "text/plain", Flags: 7},
		"app/b": {Version: first, Value: []byte("b"), Expires: 1 << 40},
		"app/c": {Version: first, Deleted: true},
	})
	for _, r := range records {
		s.written = append(s.written, fmt.Sprintf("%s=%q,%s,%d,%d,%v", r.Key, r.Value, r.Type, r.Flags,
			r.Expires, r.Deleted))
	}
	if err == nil {
		err = s.err
	}
	return record.Version{HLC: 3}, err
}

// A source is the keys that requests only check: src/a has a value, and all others have none.
type source struct{ kv.Store }

func (source) Get(_ context.Context, key string, _ coordinator.ReadOptions) (record.Record, error) {
	if key != "src/a" {
		return record.Record{Key: key}, nil
	}
	return record.Record{Key: key, Version: first, Value: []byte("a")}, nil
}

func TestApply(t *testing.T) {
	const a, c = `{"key":"app/a","version":V,"value":"new"}`, `{"key":"app/c","value":""}`
	many := func(n int) string {
		keys := make([]string, n)
		for i := range keys {
			keys[i] = fmt.Sprintf(`{"key":"app/%d","delete":true}`, i)
		}
		return strings.Join(keys, ",")
	}
	checks := func(n int) string { return strings.NewReplacer("app", "src", "delete", "check").Replace(many(n)) }
	for _, tt := range []struct {
		path, keys    string
		err           error
		code          int
		says, written string
	}{
		{path: "app/", keys: c + `,{"key":"app/b","version":V,"delete":true},` + a, code: 200,
			written: `app/a="new",text/plain,7,0,false app/b="",,0,0,true app/c="",,0,0,false`},
		{keys: `{"key":"app/a","version":V,"value":"a"},{"key":"app/b","version":V,"value":"b"}`, code: 200,
			written: `app/b="b",,0,0,false`},
		{keys: `{"key":"app/a","value":"a"},{"key":"app/b","delete":true},` + c, code: 412,
			says: `"changed":[{"key":"app/a","version":V,"same":true},{"key":"app/b","version":V}]`},
		{keys: a + `,{"key":"app/c","version":V,"value":""}`, code: 412, says: `"changed":[{"key":"app/c"}]`},
		{path: "app/?dry-run", keys: a, code: 200, says: `"max_bytes":65536`},
		{path: "app/?dry-run=false", keys: c, code: 200, written: `app/c="",,0,0,false`},
		{path: "app/?dry-run=yes", keys: c, code: 200, says: `"max_bytes":65536`},
		{path: "app/?dry-run=maybe", keys: c, code: 400, says: "true or false"},
		{path: "app/?dryrun", keys: a, code: 400, says: "?dry-run"},
		{path: "app", keys: a, code: 400, says: "slash"},
		{path: "web/", keys: a, code: 400, says: `"key":"app/a"`},
		{keys: a + "," + a, code: 400, says: "twice"},
		{keys: `{"key":"app/c"}`, code: 400, says: "needs one of"},
		{keys: `{"key":"app/c","value":"","delete":true}`, code: 400, says: "needs one of"},
		{keys: `{"key":"app/c","value":"","ttl":1}`, code: 400, says: "ttl"},
		{keys: `{"key":"app/c","value":"","type":"a/b","flags":1,"expires":9000000000}`, code: 200,
			written: `app/c="",a/b,1,9000000000,false`},
		{keys: `{"key":"app/a","version":V,"value":"a","type":""}`, code: 200, written: `app/a="a",,7,0,false`},
		{keys: `{"key":"app/a","version":V,"value":"a","flags":0}`, code: 200, written: `app/a="a",text/plain,0,0,false`},
		{keys: `{"key":"app/c","value":"","expires":30}`, code: 412, says: `[{"key":"app/c","expired":true}]`},
		{keys: `{"key":"app/c","value":"","type":"a\nb"}`, code: 400, says: "Content-Type"},
		{keys: `{"key":"app/a","version":V,"delete":true,"flags":1}`, code: 400, says: "go with a value"},
		{keys: `{"key":"app/c","version":V,"delete":true}`, code: 412, says: `"same":true,"deleted":V`},
		{keys: c + `,{"key":"src/a","version":V,"check":true}`, code: 200, written: `app/c="",,0,0,false`},
		{keys: c + `,{"key":"src/a","check":true}`, code: 412, says: `[{"key":"src/a","version":V}]`},
		{keys: c + `,{"key":"src/b","version":V,"check":true}`, code: 412, says: `[{"key":"src/b"}]`},
		{keys: `{"key":"src/a","value":"","check":true}`, code: 400, says: "needs one of"},
		{keys: checks(1024) + "," + many(1024), code: 200},
		{keys: checks(1025), code: 413, says: "1024 keys"},
		{keys: `{"key":"app/c","value":"","version":"7"}`, code: 400, says: "version"},
		{keys: "{\"key\":\"app/\xff\",\"value\":\"\"}", code: 400, says: "UTF-8"},
		{keys: `{"key":"app/../c","value":""}`, code: 400, says: "bad_key"},
		{keys: `{"key":"` + strings.Repeat("k", 1025) + `","delete":true}`, code: 414},
		{keys: `{"key":"` + record.FoldersKey + `","value":""}`, code: 403},
		{keys: many(1024), code: 200},
		{keys: many(1025), code: 413, says: "1024 keys"},
		{keys: `{"key":"c","value":"` + strings.Repeat("v", 64<<10) + `"}`, code: 413, says: "65536 bytes"},
		{keys: `{"key":"c","value":"` + strings.Repeat("v", 1<<20) + `"}`, code: 413, says: "65536 bytes"},
		{keys: c, err: &coordinator.Error{Err: coordinator.ErrOutcomeUnknown}, code: 504,
			says: `"outcome":"unknown"`, written: `app/c="",,0,0,false`},
	} {
		s := &store{err: tt.err}
		router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		httpapi.MountKV(router, authz.NewStore(nil), httpapi.Limits{MaxValue: 64 << 10, MaxInflight: 1 << 20})
		Mount(router, authz.NewStore(s), nil)
		versions, w := strings.NewReplacer(":V", `:"`+first.String()+`"`), httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequest("POST", "/apply/"+tt.path,
			strings.NewReader(`{"keys":[`+versions.Replace(tt.keys)+"]}")))
		if written := strings.Join(s.written, " "); w.Code != tt.code || written != tt.written ||
			!strings.Contains(w.Body.String(), versions.Replace(tt.says)) {
			t.Errorf("%s %.200s = %d %s, and writes %s; want %d %s and %s", tt.path, tt.keys, w.Code, w.Body,
				written, tt.code, tt.says, tt.written)
		}
		if isOneKey := strings.Count(tt.keys, `"key"`) == 1; tt.written != "" && s.decides == isOneKey {
			t.Errorf("%.200s has a decision: %v, want one only for several keys", tt.keys, s.decides)
		}
		if router.Values().Take(1<<20) != nil || router.Values().Take(1) == nil {
			t.Errorf("%.200s gives back more or less memory than it has taken", tt.keys)
		}
	}
}
