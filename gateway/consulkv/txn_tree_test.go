package consulkv

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
)

func sendOperation(h http.Handler, verb, key string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn",
		strings.NewReader(fmt.Sprintf(`[{"KV":{"Verb":%q,"Key":%s}}]`, verb, appendString(nil, key)))))
	return w
}

func TestDeleteTreeBeginsAgainForANewKey(t *testing.T) {
	for added, want := range map[int]int{2: 200, treeTries: 500} {
		f, tries := newFake(), 0
		f.fill("t/a", "u")
		f.before = func(op, _ string) error {
			if op == "transact" && tries < added {
				tries++
				f.fill(fmt.Sprint("t/new", tries))
			}
			return nil
		}
		w := sendOperation(newRouter(f, Options{}), "delete-tree", "t/")
		left, _ := f.list("")
		if w.Code != want || want == 200 && len(left) != 1 || want == 500 && len(left) != 2+added {
			t.Errorf("with %d new keys: %d %s, and %v are left", added, w.Code, w.Body, coordinator.Keys(left))
		}
	}
}

func TestDeleteTreeHasALimit(t *testing.T) {
	for keys, want := range map[int]int{coordinator.MaxTransactionKeys: 200, coordinator.MaxTransactionKeys + 1: 413} {
		f := newFake()
		for i := range keys {
			f.fill(fmt.Sprint("t/", i))
		}
		w := sendOperation(newRouter(f, Options{}), "delete-tree", "t/")
		if left, _ := f.list(""); w.Code != want || want == 200 && len(left) > 0 || want == 413 && len(left) != keys {
			t.Errorf("with %d keys: %d %s, and %d are left", keys, w.Code, w.Body, len(left))
		}
	}
}

func TestTransactionsSpareRingkvsOwnKeys(t *testing.T) {
	f, decision := newFake(), record.DecisionKey(record.Version{HLC: 1, Writer: 1})
	f.fill(record.FoldersKey, ".ringkv/mine", decision)
	h := newRouter(f, Options{})
	if w := sendOperation(h, "get", decision); w.Code != 403 {
		t.Errorf("get of a decision = %d %s", w.Code, w.Body)
	}
	if w := sendOperation(h, "get-tree", ".ringkv/"); w.Code != 200 || strings.Contains(w.Body.String(), "txn/") {
		t.Errorf("get-tree = %d %s", w.Code, w.Body)
	}
	w := sendOperation(h, "delete-tree", ".ringkv/")
	if left, _ := f.list(""); w.Code != 200 || len(left) != 2 {
		t.Errorf("delete-tree = %d %s, and %q are left", w.Code, w.Body, coordinator.Keys(left))
	}
}
