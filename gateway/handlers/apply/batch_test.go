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
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// A batchStore notes the writes of batches. Those of some keys fail. The keys that begin with old have a value
// in a batch, and none for a single read.
type batchStore struct {
	source  // has no Transact, since a batch is no transaction
	written []string
}

func (s *batchStore) ChangeBatch(_ context.Context, b coordinator.Batch) (results []coordinator.BatchResult) {
	errs := map[string]error{
		"left":    coordinator.ErrNotBatched,
		"refused": &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true},
		"unknown": &coordinator.Error{Err: coordinator.ErrOutcomeUnknown},
	}
	for i, key := range b.Keys {
		held := heldInBatch(key)
		if b.HeadOnly(i) {
			held = held.Head()
		}
		if next := b.Decide(i, held); next != nil {
			s.written = append(s.written, fmt.Sprintf("%s,%s,%d", key, next.Type, next.Flags))
		}
		results = append(results, coordinator.BatchResult{Version: first, Err: errs[key]})
	}
	return results
}

// ReadHeads leaves src/a to a read of its own.
func (s *batchStore) ReadHeads(_ context.Context, keys []string) []*record.Record {
	heads := make([]*record.Record, len(keys))
	for i, key := range keys {
		if key != "src/a" {
			heads[i] = new(heldInBatch(key).Head())
		}
	}
	return heads
}

func heldInBatch(key string) record.Record {
	if strings.HasPrefix(key, "old") {
		return record.Record{Version: first, Value: []byte("old"), Type: "a/b", Flags: 1}
	}
	return record.Record{}
}

func TestBatch(t *testing.T) {
	const a = `{"key":"a","value":""}`
	var tooMany []string
	for i := range 129 {
		tooMany = append(tooMany, fmt.Sprintf(`{"key":"%d","value":""}`, i))
	}
	for _, tt := range []struct {
		query, keys   string
		code          int
		says, written string
	}{
		{keys: `{"key":"old","version":V,"delete":true},` + a, code: 200, written: "a,,0 old,,0",
			says: `"keys":[{"key":"a","done":true,"version":V},{"key":"old","done":true,"version":V}]`},
		{keys: `{"key":"old1","version":V,"value":"","type":""},{"key":"old2","version":V,"value":"","flags":0}`, code: 200,
			written: "old1,,1 old2,a/b,0"},
		{keys: `{"key":"a","version":V,"value":""},{"key":"old1","value":""},{"key":"old2","version":V,"value":"old"}`, code: 200,
			says: `[{"key":"a","done":false},{"key":"old1","done":false},{"key":"old2","done":false}]`},
		{keys: `{"key":"left","value":""},{"key":"refused","value":""},{"key":"unknown","value":""}`, code: 200,
			written: "left,,0 refused,,0 unknown,,0",
			says:    `[{"key":"left","done":false},{"key":"refused","done":false},{"key":"unknown","done":false,"unknown":true}]`},
		{keys: `{"key":"a","value":"","expires":30},{"key":"b","delete":true}`, code: 200,
			says: `[{"key":"a","done":false},{"key":"b","done":false}]`},
		{keys: `{"key":"src/a","version":V,"check":true},{"key":"src/b","version":V,"check":true}`, code: 200,
			says: `[{"key":"src/a","done":true},{"key":"src/b","done":false}]`},
		{keys: `{"key":"src/a","check":true},{"key":"src/b","check":true}`, code: 200,
			says: `[{"key":"src/a","done":false},{"key":"src/b","done":true}]`},
		{keys: `{"key":"old1","version":V,"check":true},{"key":"old2","check":true}`, code: 200,
			says: `[{"key":"old1","done":true},{"key":"old2","done":false}]`},
		{query: "&dry-run", keys: a, code: 200, says: `"max_bytes":262144`},
		{query: "=maybe", keys: a, code: 400, says: "true or false"},
		{query: "&no-other-keys", keys: a, code: 400, says: "needs an atomic change"},
		{keys: strings.Join(tooMany, ","), code: 413, says: "128 keys"},
		{keys: `{"key":"a","value":"` + strings.Repeat("v", record.LargeValue) + `"}`, code: 413, says: "262144 bytes"},
		{keys: a + `,{"key":"` + record.FoldersKey + `","value":""}`, code: 403},
	} {
		s := &batchStore{}
		router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		httpapi.MountKV(router, authz.NewStore(nil), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 4 << 20})
		Mount(router, authz.NewStore(s), nil)
		versions, w := strings.NewReplacer(":V", `:"`+first.String()+`"`), httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequest("POST", "/apply/?batch"+tt.query,
			strings.NewReader(`{"keys":[`+versions.Replace(tt.keys)+"]}")))
		if written := strings.Join(s.written, " "); w.Code != tt.code || written != tt.written ||
			!strings.Contains(w.Body.String(), versions.Replace(tt.says)) {
			t.Errorf("%s %.200s = %d %.300s, and writes %.100s; want %d %s and %s", tt.query, tt.keys, w.Code, w.Body,
				written, tt.code, tt.says, tt.written)
		}
		if router.Values().Take(4<<20) != nil || router.Values().Take(1) == nil {
			t.Errorf("%.200s gives back more or less memory than it has taken", tt.keys)
		}
	}
}
