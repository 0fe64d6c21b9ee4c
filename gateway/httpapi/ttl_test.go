package httpapi

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/integration/harness/clustertest"
)

func TestTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewStore(t)
		h := newTestRouter(t, store, Limits{})
		time.Sleep(time.Second / 2) // fake time: a part of a second counts as a whole one
		for _, c := range []struct {
			line string
			want int64 // seconds from now, 0 for never, -1 for an error
		}{
			{"PUT /kv/k", 0},
			{"PUT /kv/k?ttl=30s", 31},
			{"PUT /kv/k?%74tl=1h", 3601},
			{"PUT /kv/k?ttl=10s", 11},
			{"PUT /kv/k?ttl=2562047h47m16s", 9223372037}, // one more is too many for a Duration
			{"PUT /kv/k?ttl=9.9s", -1},
			{"PUT /kv/k?ttl=-30s", -1},
			{"PUT /kv/k?ttl=30", -1},
			{"PUT /kv/k?ttl", -1},
			{"GET /kv/k?ttl=30s", -1},
			{"HEAD /kv/k?ttl=30s", -1},
			{"DELETE /kv/k?ttl=30s", -1},
		} {
			var body *string
			if strings.HasPrefix(c.line, "PUT") {
				body = text("v")
			}
			writes := countWrites(store)
			w := do(h, c.line, body)
			if c.want < 0 {
				if w.Code != http.StatusBadRequest || writes.Load() != 0 {
					t.Errorf("%s = %d %s, want 400 and no write", c.line, w.Code, w.Body)
				}
				continue
			}
			want := c.want
			if want > 0 {
				want += time.Now().Unix()
			}
			if rec := store.Held("k"); w.Code != http.StatusOK || rec.Expires != want {
				t.Errorf("%s = %d, expires at %d, want 200, %d", c.line, w.Code, rec.Expires, want)
			}
		}
	})
}

// Who writes a value again can keep what would go.
func TestReadsTellWhatAPutWouldRemove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewStore(t)
		h := newTestRouter(t, store, Limits{})
		get := func() (ttl, flags string) {
			w := do(h, "GET /kv/k?raw", nil)
			return w.Header().Get("Ringkv-Ttl"), w.Header().Get("Ringkv-Flags")
		}
		do(h, "PUT /kv/k", text("v"))
		if ttl, flags := get(); ttl != "" || flags != "" {
			t.Errorf("of a plain value: ttl %q, flags %q", ttl, flags)
		}
		rec := store.Held("k")
		rec.Flags, rec.Expires = 42, time.Now().Unix()+31
		store.Seed(rec)
		time.Sleep(time.Second)
		if ttl, flags := get(); ttl != "30s" || flags != "42" {
			t.Errorf("ttl %q, flags %q, want 30s and 42", ttl, flags)
		}
	})
}
