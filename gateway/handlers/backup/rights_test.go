package backup

import (
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// A backup has all keys, or there is none.
func TestRightsOfExportAndImport(t *testing.T) {
	tier.CI(t)
	f := newStore(t, numbered("app/%04d", 3000, record.Record{Value: []byte("v")})...)
	f.Seed(record.Record{Key: "app/secret"})
	f.Seed(record.Record{Key: "other"})
	h := newRouter(t, f).(*httpapi.Router)
	h.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"all": {"": consulacl.Read}, "app": {"app/": consulacl.Write, "app/secret": ""}}))
	many := strings.Repeat(`{"key":"app/a","value":""}`+"\n", 200)
	for _, tt := range []struct {
		line, body string
		code       int
		want       []string // parts of the answer
	}{
		{"GET /export?token=all", "", 200, []string{"app/0000", "app/secret", "other"}},
		{"GET /export?token=app&prefix=app/0", "", 200, []string{"app/0000", "app/0999"}},
		{"GET /export?token=app", "", 403, []string{"key:read on all keys", `key_prefix \"\"`}},
		{"GET /export?token=app&prefix=app/", "", 403, []string{"can't read all of these"}},
		{"GET /export?token=app&prefix=app/secret", "", 403, []string{`key_prefix \"app/secret\"`}},
		{"GET /export?token=app&prefix=none", "", 403, []string{`key_prefix \"none\"`}},
		{"GET /export", "", 403, []string{"needs a Consul token", "CONSUL_HTTP_TOKEN"}},
		{"GET /export?token=x", "", 403, []string{"doesn't know this token"}},
		{"POST /import?token=app", `{"key":"app/a","value":""}` + "\n" +
			`{"key":"app/b","value":""}`, 200, []string{`"stored":2`}},
		{"POST /import?token=app", many + `{"key":"x","value":""}` + "\n?", 403,
			[]string{`"line":201`, `"kept":200`, `key \"x\" { policy = \"write\" }`}},
		{"POST /import?token=app", `{"key":"app/c","value":""}` + "\n?", 400,
			[]string{`"line":2`, `"stored":1`}},
		{"POST /import?token=all", `{"key":"app/a","value":""}`, 403, []string{`"line":1`}},
		{"POST /import", `{"key":"app/a","value":""}`, 403, []string{"needs a Consul token"}},
	} {
		code, text := serve(h, tt.line, tt.body)
		for _, part := range tt.want {
			if code != tt.code || !strings.Contains(text, part) {
				t.Errorf("%s = %d %.500s, want %d with %s", tt.line, code, text, tt.code, part)
			}
		}
		if code == 403 && strings.Contains(text, "secret") && !strings.Contains(tt.line, "secret") {
			t.Errorf("%s gives away the name of a hidden key: %s", tt.line, text)
		}
	}
}
