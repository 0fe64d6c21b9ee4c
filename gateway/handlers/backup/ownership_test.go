package backup

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

func TestImportRefusesProtectedKeys(t *testing.T) {
	r := newRouter(t, newStore(t))
	for key, want := range map[string]int{"app/b": 200, record.FoldersKey: 403} {
		if code, text := serve(r, "POST /import", `{"key":"`+key+`","value":""}`); code != want {
			t.Errorf("import of %s = %d %s, want %d", key, code, text, want)
		}
	}
}
