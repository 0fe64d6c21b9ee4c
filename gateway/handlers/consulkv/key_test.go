package consulkv

import (
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/hashring/base/keyname"
	"ringkv/integration/harness/clustertest"
)

// Before 1.22, or with disable_kv_key_validation, Consul has such keys, and adopt copies them.
func TestKeysThatConsulsValidationRefusesAreServed(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("odd/name ", "odd/My%20Report", "odd/My%20Files/a")
	h, _ := withCache(t, f, 1<<20)
	for _, tt := range []struct {
		request string
		code    int
	}{
		{"GET odd/name%20?token=all", 200},
		{"GET odd/name%20?token=app", 403},
		{"GET odd/other%20?token=app", 403},
		{"GET odd/other%20?token=all", 404},
		{"PUT odd/other%20?token=all", 200},
		{"GET odd/other%20?token=all", 200},
		{"DELETE odd/other%20?token=all", 200},
		{"PUT odd/My%2520Files/new?token=all", 200},
		{"PUT odd/My%2520Report?token=all", 200},
		{"GET odd/My%2520Files/?keys&token=all", 200},
		{"DELETE odd/My%2520Files/?recurse&token=all", 200},
		{"DELETE odd/My%2520Report?token=all", 200},
		{"DELETE odd/name%20?token=all", 200},
	} {
		method, path, _ := strings.Cut(tt.request, " ")
		if w := do(h, method, path, ""); w.Code != tt.code {
			t.Errorf("%s = %d %s, want %d", tt.request, w.Code, w.Body, tt.code)
		}
	}
	if left := f.Keys(); len(left) > 0 {
		t.Errorf("%q are left", left)
	}
}

func TestATransactionWarnsOfNames(t *testing.T) {
	h := newRouter(t, clustertest.NewStore(t), Options{})
	for _, tt := range []struct {
		verb, key string
		warns     bool
	}{{"set", "o/b", false}, {"set", "o/./b", true}, {"get", "o/./b", false}, {"delete", "o/./b", false}} {
		w := sendOperation(h, tt.verb, tt.key)
		if warning := w.Header().Get(keyname.WarningHeader); w.Code != 200 || (warning != "") != tt.warns {
			t.Errorf("%s %s = %d, with the warning %q", tt.verb, tt.key, w.Code, warning)
		}
		if name := w.Header().Get(keyname.WarningNameHeader); (name == "key_name") != tt.warns {
			t.Errorf("%s %s has a warning named %q", tt.verb, tt.key, name)
		}
	}
}

func TestAKeyInTheQueryIsAuthorized(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("app/./a", "lib/./a")
	h, _ := withCache(t, f, 1<<20)
	for request, want := range map[string]int{
		"GET /kv/?key=app/./a": 200, "GET /kv/?key=lib/./a": 403, "DELETE /kv/?key=lib/./a": 403,
		"GET /kv/lib/x?key=app/./a": 403, "GET /kv/?key=": 400, "GET /kv/?key=%ff": 400,
	} {
		method, path, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		if h.ServeHTTP(w, httptest.NewRequest(method, path+"&token=app", nil)); w.Code != want {
			t.Errorf("%s = %d %s, want %d", request, w.Code, w.Body, want)
		}
	}
}

func TestARejectedCharacterGetsItsTrueCause(t *testing.T) {
	for path, want := range map[string]string{"a\u200b": "can't be seen", "a\U0001FAE9": "is too new"} {
		if err := checkPrintable(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+q: got %v, want %q", path, err, want)
		}
	}
}
