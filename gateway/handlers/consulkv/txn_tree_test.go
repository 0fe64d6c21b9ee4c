package consulkv

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func sendOperation(h http.Handler, verb, key string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn",
		strings.NewReader(fmt.Sprintf(`[{"KV":{"Verb":%q,"Key":%s}}]`, verb, appendString(nil, key)))))
	return w
}

func TestDeleteTreeBeginsAgainForANewKey(t *testing.T) {
	for added, want := range map[int]int{2: 200, treeTries: 500} {
		f, tries := clustertest.NewStore(t), 0
		f.Fill("t/a", "u")
		f.Before(func(op clustertest.Op, _ string) error {
			if op == clustertest.Transact && tries < added {
				tries++
				f.Fill(fmt.Sprint("t/new", tries))
			}
			return nil
		})
		w := sendOperation(newRouter(t, f, Options{}), "delete-tree", "t/")
		left := f.Keys()
		if w.Code != want || (want == 200 && len(left) != 1) || (want == 500 && len(left) != 2+added) {
			t.Errorf("with %d new keys: %d %s, and %v are left", added, w.Code, w.Body, left)
		}
	}
}

func TestDeleteTreeHasALimit(t *testing.T) {
	tier.CI(t)
	for keys, want := range map[int]int{record.MaxTransactionKeys: 200, record.MaxTransactionKeys + 1: 413} {
		f := clustertest.NewStore(t)
		f.Fill(numbered("t/%d", keys)...)
		w := sendOperation(newRouter(t, f, Options{}), "delete-tree", "t/")
		if left := f.Keys(); w.Code != want || (want == 200 && len(left) > 0) || (want == 413 && len(left) != keys) {
			t.Errorf("with %d keys: %d %s, and %d are left", keys, w.Code, w.Body, len(left))
		}
	}
}

func TestTransactionsSpareRingkvsOwnKeys(t *testing.T) {
	f, decision := clustertest.NewStore(t), record.DecisionKey(record.Version{HLC: 1, Writer: 1})
	f.Fill(record.FoldersKey, ".ringkv/mine", decision)
	h := newRouter(t, f, Options{})
	if w := sendOperation(h, "get", decision); w.Code != 403 {
		t.Errorf("get of a decision = %d %s", w.Code, w.Body)
	}
	if w := sendOperation(h, "get-tree", ".ringkv/"); w.Code != 200 || strings.Contains(w.Body.String(), "txn/") {
		t.Errorf("get-tree = %d %s", w.Code, w.Body)
	}
	w := sendOperation(h, "delete-tree", ".ringkv/")
	if left := f.Keys(); w.Code != 200 || len(left) > 0 || !f.Held(record.FoldersKey).Exists() ||
		!f.Held(decision).Exists() || f.Held(".ringkv/mine").Exists() {
		t.Errorf("delete-tree = %d %s, and %q are left", w.Code, w.Body, left)
	}
}
