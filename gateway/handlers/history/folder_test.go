package history

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// A lockedSource lets a fake take concurrent queries.
type lockedSource struct {
	sync.Mutex
	*fake
}

func (s *lockedSource) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	s.Lock()
	defer s.Unlock()
	return s.fake.Changes(ctx, q)
}

func TestUndoOfAFolder(t *testing.T) {
	tier.CI(t)
	large := make([]byte, 4<<20)
	key := func(name string, minuteOf int) string {
		return fmt.Sprintf(`{"key":%q,"version":%q}`, name, minute(minuteOf))
	}
	three := key("d/changed", 3) + `,{"key":"d/gone"},` + key("d/new", 3)
	const before = "d/:2 d/changed:2 d/new:2"
	for _, tt := range []struct {
		path, keys, header string
		code               int
		says, now          string
	}{
		{"d/", three, "", 200, `"version"`, "d/:2 d/changed:1text/plain7 d/gone:1"},
		{"", three, "", 200, `"version"`, "d/:2 d/changed:1text/plain7 d/gone:1"},
		{"d/", key("d/changed", 3) + "," + key("d/new", 1), "", 412, `"changed":[` + key("d/new", 3) + "]", before},
		{"d/", three + `,{"key":"d/ttl"}`, "", 409, `"key":"d/ttl"`, before},
		{"d/", `{"key":"d/large1"},{"key":"d/large2"}`, "", 413, "8388608 bytes", before},
		{"d/", `{"key":"d/gone","value":"x"}`, "", 400, "/apply/", before},
		{"d/", three, `"` + minute(3).String() + `"`, 200, `"key":"d/"`, "d/:1 d/changed:2 d/new:2"},
	} {
		f := &fake{since: noon, lines: []asof.Line{
			{Key: "d/", Version: minute(1), Value: []byte("1")},
			{Key: "d/", Version: minute(3), Value: []byte("2")},
			{Key: "d/changed", Version: minute(1), Value: []byte("1"), Type: []byte("text/plain"), Flags: 7,
				Lock: &record.Lock{Session: "ended"}},
			{Key: "d/changed", Version: minute(3), Value: []byte("2")},
			{Key: "d/gone", Version: minute(1), Value: []byte("1")},
			{Key: "d/gone", Version: minute(3), Deleted: true},
			{Key: "d/large1", Version: minute(1), Value: large},
			{Key: "d/large2", Version: minute(1), Value: large},
			{Key: "d/new", Version: minute(3), Value: []byte("2")},
			{Key: "d/ttl", Version: minute(1), Expires: 1},
		}}
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/undo/"+tt.path+"?to="+minute(2).String(),
			strings.NewReader(`{"keys":[`+tt.keys+`]}`))
		if tt.header != "" {
			r.Header.Set("If-Match", tt.header)
		}
		keys := []string{"d/", "d/changed", "d/gone", "d/new"}
		store := storeOf(t, f, keys...)
		serveFrom(t, &lockedSource{fake: f}, store).ServeHTTP(w, r)
		var now []string
		for _, key := range keys {
			if rec := store.Held(key); rec.Exists() {
				now = append(now, strings.TrimSuffix(
					fmt.Sprintf("%s:%s%s%s%d", key, rec.Value, rec.Holder(), rec.Type, rec.Flags), "0"))
			}
		}
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.says) || strings.Join(now, " ") != tt.now {
			t.Errorf("%s = %d %s, and leaves %q, want %d %s and %s", tt.keys, w.Code, w.Body, now, tt.code,
				tt.says, tt.now)
		}
	}
}

func TestEachKeyIsAuthorized(t *testing.T) {
	store := clustertest.NewStore(t)
	router := serveFrom(t, &lockedSource{fake: &fake{since: noon}}, store)
	router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"t": {"d/": consulacl.Read, "d/own": consulacl.Write}}))
	to := "&to=" + minute(1).String()
	for request, want := range map[string]int{
		"/undo/d/?token=t" + to + ` {"key":"d/own"}`:                                     200,
		"/undo/d/?token=t" + to + ` {"key":"d/own"},{"key":"d/x"}`:                       403,
		"/undo/d/?batch&token=t" + to + ` {"key":"d/own"}`:                               200,
		"/undo/d/?batch&token=t" + to + ` {"key":"d/own"},{"key":"d/x"}`:                 403,
		`/apply/d/?batch&token=t {"key":"d/own","value":""},{"key":"d/x","delete":true}`: 403,
		`/apply/?batch&token=t {"key":"secret","check":true}`:                            403,
		"/undo/d/x?token=t" + to + " ":                                                   403,
		`/apply/d/?token=t {"key":"d/own","delete":true}`:                                200,
		`/apply/d/?token=t {"key":"d/own","value":""},{"key":"d/x","delete":true}`:       403,
		`/apply/d/?token=t&dry-run {"key":"d/x","value":""}`:                             403,
		`/apply/d/?token=t&dry-run `:                                                     200,
		`/apply/d/?token=unknown&dry-run `:                                               403,
	} {
		path, keys, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequest("POST", path, strings.NewReader(`{"keys":[`+keys+`]}`)))
		if written := store.Keys(); w.Code != want || len(written) > 0 {
			t.Errorf("POST %s = %d %s, and writes %v, want %d", request, w.Code, w.Body, written, want)
		}
	}
}
