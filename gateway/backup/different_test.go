package backup

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/record"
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
