package backup

import (
	"net/http"
	"strings"
	"testing"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

func TestKeysOfOtherOwners(t *testing.T) {
	r := newRouter(t, newFake(record.Record{Key: "app/a"}, record.Record{Key: "web/a"}))
	h := http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.ServeHTTP(w, req.WithContext(httpapi.WithConsulKeys(req.Context(),
			func(key string) bool { return strings.HasPrefix(key, "web/") })))
	})
	for _, line := range []string{"GET /export", "GET /du"} {
		if _, text := serve(h, line, ""); !strings.Contains(text, "app/") || strings.Contains(text, "web/") {
			t.Errorf("%s = %s, want only app/", line, text)
		}
	}
	for key, want := range map[string]int{"app/b": 200, "web/b": 501, record.FoldersKey: 403} {
		if code, text := serve(h, "POST /import", `{"key":"`+key+`","value":""}`); code != want {
			t.Errorf("import of %s = %d %s, want %d", key, code, text, want)
		}
	}
}
