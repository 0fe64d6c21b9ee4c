package history

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func TestUndo(t *testing.T) {
	tier.CI(t)
	soon := time.Now().Add(time.Hour).Unix()
	large := bytes.Repeat([]byte{0xff}, 8<<20)
	lines := append(aDay(),
		asof.Line{Key: "large", Version: minute(1), Value: large},
		asof.Line{Key: "large", Version: minute(2), Value: []byte("small")},
		asof.Line{Key: "ttl", Version: minute(1), Value: []byte("v"), Expires: soon},
		asof.Line{Key: "ttl", Version: minute(2), Deleted: true})
	is := func(minuteOf int) string { return `If-Match: "` + minute(minuteOf).String() + `"` }
	const free = "If-None-Match: *"
	for _, tt := range []struct {
		path, condition string
		code            int
		want            string     // a part of the answer
		now             *asof.Line // what is written, nil for nothing
	}{
		{"app/a?to=1740830520", free, 200, `"key":"app/a","version":"`,
			&asof.Line{Value: []byte("one"), Type: []byte("text/plain")}},
		{"app/a?to=1740830720", free, 200, "Etag: ", &asof.Line{Value: []byte("two"), Flags: 7}},
		{"app/a?to=2025-03-01T13:02:00+01:00", free, 200, "",
			&asof.Line{Value: []byte("one"), Type: []byte("text/plain")}},
		{"app/b/c?to=" + minute(1).String(), is(2), 200, `"deleted":true`,
			&asof.Line{Deleted: true}},
		{"large?to=1740830460", is(2), 200, "", &asof.Line{Value: large}},
		{"ttl?to=1740830460", free, 200, "", &asof.Line{Value: []byte("v"), Expires: soon}},

		{"app/a?to=1740830400", free, 200, `"deleted":false`, nil}, // nothing was, and nothing is
		{"app/a?to=1740830400", is(5), 200, `"deleted":false`, nil},
		{"app/b/d?to=1740830520", free, 409, "ttl, which has expired", nil},
		{"food?to=1740830400", is(2), 412, `Etag: "` + minute(3).String(), nil},
		{"food?to=1740830600", free, 412, `"key":"food"`, nil},
		{"food?to=1740830600", "X: y", 400, "If-Match", nil},
		{"food?to=1740830600", "If-Match: x", 400, "in quotes", nil},
		{"food", free, 400, "this is no time", nil},
		{"app/a?to=1740830520&dry-run", free, 400, "nothing was written", nil},
		{"food?to=1740830399", free, 410, "known since", nil},
		{"bad?to=1740830600", free, 500, `"outcome":"none"`, nil},
		{"?to=1740830600", free, 400, "bad_key", nil},
	} {
		f := &fake{since: noon, lines: lines}
		key, _, _ := strings.Cut(strings.TrimPrefix(tt.path, "?"), "?")
		store := storeOf(t, f, key)
		before := store.Held(key)
		store.Before(func(_ clustertest.Op, written string) error {
			if written != key {
				t.Errorf("POST /undo/%s writes %q", tt.path, written)
			}
			return nil
		})
		w := ask(serveFrom(t, f, store), "POST /undo/"+tt.path, tt.condition)
		if got := headersOf(w.Header()) + w.Body.String(); w.Code != tt.code ||
			!strings.Contains(got, tt.want) {
			t.Errorf("POST /undo/%s = %d %s, want %d with %s", tt.path, w.Code, got,
				tt.code, tt.want)
		}
		got := store.Held(key)
		written := got.Exists() != before.Exists() || (got.Exists() && got.Known() != before.Known())
		if written != (tt.now != nil) {
			t.Errorf("POST /undo/%s turns %.200v into %.200v", tt.path, before, got)
		} else if want := tt.now; written && (!bytes.Equal(got.Value, want.Value) || got.Deleted != want.Deleted ||
			got.Type != string(want.Type) || got.Flags != want.Flags || got.Expires != want.Expires) {
			t.Errorf("POST /undo/%s writes %.200v, want %.200v", tt.path, got, *want)
		}
	}
}
