package backup

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
)

func TestAnImportNamesKeptKeysWithAnotherValue(t *testing.T) {
	const file = `{"key":"value","value":"old"}
{"key":"equal","value":"1"}
{"key":"flags","value":"1"}
{"key":"new","value":"1"}
`
	for _, route := range []string{"/import", "/import/dry-run"} {
		router := newRouter(t, newStore(t, record.Record{Key: "value", Value: []byte("new")},
			record.Record{Key: "equal", Value: []byte("1")}, record.Record{Key: "flags", Value: []byte("1"), Flags: 7}))
		const want = `"stored":1,"kept":3,"expired":0,"different":2,"different_keys":["value","flags"]}`
		if _, text := serve(router, "POST "+route+"?compare", file); !strings.Contains(text, want) {
			t.Errorf("%s = %s, want %s", route, text, want)
		}
	}
}

func TestADryRunNamesEachKeyThatReplaceChanges(t *testing.T) {
	const line = `{"key":"a","value":"1","type":"text/plain","flags":7,"expires":4102444800}`
	for name, change := range map[string]func(*record.Record){
		"nothing":     func(*record.Record) {},
		"value":       func(r *record.Record) { r.Value = []byte("2") },
		"type":        func(r *record.Record) { r.Type = "" },
		"flags":       func(r *record.Record) { r.Flags = 0 },
		"no TTL":      func(r *record.Record) { r.Expires = 0 },
		"another TTL": func(r *record.Record) { r.Expires++ },
	} {
		held := record.Record{Key: "a", Value: []byte("1"), Type: "text/plain", Flags: 7, Expires: 4102444800}
		change(&held)
		router := newRouter(t, newStore(t, held))
		_, before := serve(router, "GET /export", "")
		_, preview := serve(router, "POST /import/dry-run?compare", line)
		serve(router, "POST /import?replace", line)
		_, after := serve(router, "GET /export", "")
		named, changed := strings.Contains(preview, `"different_keys":["a"]`), after != before
		if want := name != "nothing"; named != want || changed != want {
			t.Errorf("%s: the dry run says %s, and replace turns %s into %s", name, preview, before, after)
		}
	}
}

func TestAnImportNamesFewDifferentKeys(t *testing.T) {
	var file strings.Builder
	var keys []string
	held := numbered("k%03d", 300, record.Record{Value: []byte("new")})
	for _, rec := range held {
		keys = append(keys, rec.Key)
		fmt.Fprintf(&file, `{"key":%q,"value":"old"}`+"\n", rec.Key)
	}
	_, text := serve(newRouter(t, newStore(t, held...)), "POST /import?compare", file.String())
	var got struct {
		Different int
		Keys      []string `json:"different_keys"`
	}
	if err := json.Unmarshal([]byte(text), &got); err != nil || got.Different != 300 || !slices.Equal(got.Keys, keys[:20]) {
		t.Errorf("the response is %s (%v), want 300 keys and the first 20 names", text, err)
	}
}

func TestAnImportRefusesAParameterThatItWouldIgnore(t *testing.T) {
	router := newRouter(t, newStore(t))
	for _, step := range []struct{ request, want string }{
		{"POST /import?replace&dry-run", "/import/dry-run"},
		{"POST /import?dryRun=yes", "/import/dry-run"},
		{"POST /import?prefix=b", `no parameter \"prefix\"`},
		{"POST /import?dry-run;replace", "the query is not valid"},
		{"POST /import?replace&cas=0", `no parameter \"cas\"`},
		{"POST /import/dry-run?skip_consul", "check its spelling"},
		{"POST /import/dry-run?trace=1", `"stored":1`},
		{"POST /import?dry-run=false", `"stored":1`}, // so none of the requests above has stored the key
		{"POST /import", `"kept":1`},
	} {
		if _, text := serve(router, step.request, `{"key":"a","value":"1"}`); !strings.Contains(text, step.want) {
			t.Errorf("%s = %s, want %s", step.request, text, step.want)
		}
	}
}
