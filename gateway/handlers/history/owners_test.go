package history

import (
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// The folder secret/ is adopted, and the adoption of all others then drops its entry.
func TestEarlierOwners(t *testing.T) {
	table := func(at int, rest string) asof.Line {
		return asof.Line{Key: record.FoldersKey, Version: minute(at), Value: []byte(`{"format":1,"folders":` + rest + `}`)}
	}
	f := &fake{since: noon, most: 2, lines: []asof.Line{
		table(1, `{"":{"in":"consul"}}`),
		table(2, `{"":{"in":"consul"}},"move":{"to":"ringkv","step":"copy"}`),
		table(3, `{"":{"in":"consul"},"secret/":{"in":"ringkv","turn":1}}`),
		table(4, `{"":{"in":"ringkv","turn":2}}`),
	}}
	r := serve(t, f)
	r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"all": {"": consulacl.Read}, "no-secret": {"": consulacl.Read, "secret/": ""},
		"no-table": {"": consulacl.Read, ".ringkv/": ""}}))
	expect := func(token string, since, status, entries int) {
		t.Helper()
		w := ask(r, "GET /cut?token="+token+"&owners-since="+minute(since).String())
		if w.Code != status || strings.Count(w.Body.String(), `"in"`) != entries {
			t.Errorf("the token %s gets %d %s since minute %d, want %d with %d entries", token, w.Code, w.Body, since, status, entries)
		}
	}
	expect("all", 1, 200, 4)
	expect("all", 3, 200, 3)
	expect("no-secret", 3, 403, 0)
	expect("no-secret", 4, 200, 1)
	expect("no-table", 4, 403, 0)
	f.lines[2].Damaged = true
	expect("all", 1, 410, 0)
	expect("all", 4, 200, 1)
}
