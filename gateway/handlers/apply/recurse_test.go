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
	"ringkv/integration/harness/clustertest"
)

type upgradingStore struct{ kv.Store }

func (upgradingStore) DeleteTree(context.Context, coordinator.TreeDeletion) (*record.Deletion, error) {
	return nil, coordinator.ErrUpgrading
}

func post(store kv.Store, path, body string) *httptest.ResponseRecorder {
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(router, authz.NewStore(nil), httpapi.Limits{MaxValue: 64 << 10, MaxInflight: 1 << 20})
	Mount(router, authz.NewStore(store), nil)
	w := httptest.NewRecorder()
	router.ServeHTTP(w, httptest.NewRequest("POST", "/apply/"+path, strings.NewReader(body)))
	return w
}

func TestRecurse(t *testing.T) {
	const all = "app/a app/b app/c app/held apple"
	manyKeys := make([]string, record.MaxSparedKeys)
	for i := range manyKeys {
		manyKeys[i] = fmt.Sprintf(`"app/%d"`, i)
	}
	many := strings.Join(manyKeys, ",")
	for _, tt := range []struct {
		path, body string
		code       int
		says, left string
	}{
		{"app/?recurse", `{"up_to":$C}`, 200, `"app/held"`, "app/held apple"},
		{"app/?recurse", `{"up_to":$C,"include_locked":true}`, 200, `"version"`, "apple"},
		{"app/?recurse", `{"up_to":$A}`, 200, `"app/b"`, "app/b app/c app/held apple"},
		{"app/?recurse", `{"up_to":$A,"versions":[$C,$A]}`, 200, "", "app/b app/held apple"},
		{"app/?recurse", `{"up_to":$C,"keep":["app/b","app/a"]}`, 200, "", "app/a app/b app/held apple"},
		{"app/?recurse&dry-run", `{"up_to":$C}`, 200, `"now"`, all},
		{"app/?recurse", `{"up_to":$C,"keep":[` + many + `]}`, 413, "too many keys", all},
		{"app/?recurse", `{"up_to":$C,"keep":[` + many + `,"app/a"]}`, 400, "more than 1024", all},
		{"app/?recurse", `{"up_to":$C,"keep":["a"]}`, 400, "name keys in full", all},
		{"app/?recurse", `{"up_to":$C,"kep":["app/a"]}`, 400, "kep", all},
		{"app/?recurse", `{}`, 400, "up_to", all},
		{"app/?recurse", `{"keys":[]}`, 400, "up_to", all},
		{"app/?recurse", `{"keys":[],"keep":null,"up_to":$C}`, 200, "", "app/held apple"},
		{"app/?recurse", `{"keys":[{"key":"app/a","delete":true}],"up_to":$C}`, 400, "keys", all},
		{"app/?recurse&dryrun", `{"up_to":$C}`, 400, "?dry-run", all},
		{"app/?recurse&batch", `{"up_to":$C}`, 400, "batch", all},
		{"app/?recurse=false", `{"up_to":$C}`, 400, "keys", all},
		{"app?recurse", `{"up_to":$C}`, 400, "slash", all},
		{"%ff/?recurse", `{"up_to":$C}`, 400, "bad_key", all},
		{"?recurse", `{"up_to":$C}`, 400, "needs a folder", all},
	} {
		s := clustertest.NewStore(t)
		s.Seed(record.Record{Key: "app/held", Lock: &record.Lock{Session: "s"}})
		for _, key := range []string{"apple", "app/a", "app/b", "app/c"} {
			s.Fill(key)
		}
		versionOf := func(key string) string { return `"` + s.Held(key).Known().String() + `"` }
		w := post(s, tt.path, strings.NewReplacer("$A", versionOf("app/a"), "$C", versionOf("app/c")).Replace(tt.body))
		if left := strings.Join(s.Keys(), " "); w.Code != tt.code || !strings.Contains(w.Body.String(), tt.says) || left != tt.left {
			t.Errorf("%s %.100s = %d %.300s, and leaves %s; want %d %s and %s", tt.path, tt.body, w.Code, w.Body, left,
				tt.code, tt.says, tt.left)
		}
	}
}

func TestRecurseIsNotRetriedDuringAnUpgrade(t *testing.T) {
	if w := post(upgradingStore{}, "app/?recurse&dry-run", "{}"); w.Code != 501 || !strings.Contains(w.Body.String(), "upgrade") {
		t.Errorf("the dry run = %d %s, want 501", w.Code, w.Body)
	}
}
