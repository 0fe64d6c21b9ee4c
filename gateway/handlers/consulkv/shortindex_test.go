package consulkv

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/integration/harness/clustertest"
)

func doTxn(h http.Handler, verb, key, index string) *httptest.ResponseRecorder {
	w, body := httptest.NewRecorder(), fmt.Sprintf(`[{"KV":{"Verb":%q,"Key":%q,"Index":%s}}]`, verb, key, index)
	h.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn", strings.NewReader(body)))
	return w
}

// shortIndexIn decodes entries into 32 bits, and returns the first one's ModifyIndex.
func shortIndexIn(t *testing.T, body string) string {
	t.Helper()
	var entries []struct{ CreateIndex, ModifyIndex, LockIndex, Flags int32 }
	if err := json.Unmarshal([]byte(body), &entries); err != nil || len(entries) == 0 {
		t.Fatalf("%s: %v", body, err)
	}
	return fmt.Sprint(entries[0].ModifyIndex)
}

func TestShortIndexesFitAnInteger(t *testing.T) {
	for _, index := range []uint64{1 << 48, 2 * shortModulus << 17, 2*shortModulus<<17 - 1, 1<<53 - 2} {
		if short := shortIndex(index); short < 2 || short > math.MaxInt32 {
			t.Errorf("shortIndex(%d) = %d", index, short)
		}
	}
	entryIndexes := regexp.MustCompile(`"(?:Create|Modify)Index": ?(\d+)`)
	for _, cacheBytes := range []int64{1, 32 << 20} {
		r := newRouterWith(t, clustertest.NewStore(t), Options{ShortIndexes: true}, config{cacheBytes: cacheBytes})
		written := doTxn(r, "set", "x/a", "0")
		want := shortIndexIn(t, do(r, "GET", "x/a", "").Body.String())
		responses := []*httptest.ResponseRecorder{written, doTxn(r, "get", "x/a", "0"), doTxn(r, "get-tree", "x/", "0")}
		for _, path := range []string{"x/a?pretty", "x/?recurse", "x/?recurse", "x/?recurse&index=1",
			"x/?recurse&stale", "x/?recurse&per_page=1"} {
			responses = append(responses, do(r, "GET", path, ""))
		}
		for i, w := range responses {
			found := entryIndexes.FindAllStringSubmatch(w.Body.String(), -1)
			if len(found) != 2 || found[0][1] != want || found[1][1] != want {
				t.Errorf("response %d is %s, want the index %s twice", i, w.Body, want)
			}
		}
		do(r, "PUT", "x/a", "changed")
		if got := shortIndexIn(t, do(r, "GET", "x/a", "").Body.String()); got == want {
			t.Errorf("the index is still %s after a change", got)
		}
		if body := do(r, "GET", "x/a", "").Body.String(); !strings.Contains(body, `"CreateIndex":`+want+",") {
			t.Errorf("after a change, the key is %s, want the CreateIndex %s", body, want)
		}
	}
}

func TestNoShortOrRoundedIndexSatisfiesACondition(t *testing.T) {
	store := clustertest.NewStore(t)
	short, plain := newRouter(t, store, Options{ShortIndexes: true}), newRouter(t, store, Options{})
	do(short, "PUT", "a?cas=0", "first")
	read := do(short, "GET", "a", "")
	whole := read.Header().Get("X-Consul-Index")
	number, _ := strconv.ParseFloat(whole, 64)
	rounded, shortened := fmt.Sprintf("%.14g", number), shortIndexIn(t, read.Body.String())
	conditions := func(h http.Handler, index string) []*httptest.ResponseRecorder {
		return []*httptest.ResponseRecorder{do(h, "PUT", "a?cas="+index, "second"), do(h, "DELETE", "a?cas="+index, ""),
			doTxn(h, "cas", "a", index), doTxn(h, "delete-cas", "a", index), doTxn(h, "check-index", "a", index)}
	}
	refused := append(conditions(short, shortened), conditions(short, rounded)...)
	refused = append(append(refused, conditions(plain, rounded)...), do(plain, "GET", "a?index="+rounded, ""))
	for i, w := range refused {
		if w.Code < 400 || !strings.Contains(w.Body.String(), "X-Consul-Index") {
			t.Errorf("request %d = %d %s, want a refusal that names the header", i, w.Code, w.Body)
		}
	}
	for i, w := range conditions(plain, shortened) {
		if w.Code != http.StatusConflict && w.Body.String() != "false" {
			t.Errorf("without the option, request %d = %d %s", i, w.Code, w.Body)
		}
	}
	if got := do(short, "GET", "a?raw", "").Body.String(); got != "first" {
		t.Errorf("the key has %q after the refusals", got)
	}
	if got := do(short, "PUT", "a?cas="+whole, "second"); got.Body.String() != "true" {
		t.Errorf("?cas with the header = %d %s", got.Code, got.Body)
	}
}

func TestAShortIndexPollsAndTheHeaderWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPipeClient(t, newRouter(t, clustertest.NewStore(t), Options{ShortIndexes: true}))
		c.do("PUT", "x/a", "1")
		for _, path := range []string{"x/a?wait=1m", "x/?recurse&wait=1m"} {
			first := c.do("GET", path, "")
			for range 10 {
				got := c.do("GET", path+"&index="+shortIndexIn(t, first.body), "")
				if got.took != consulapi.ForeignPause || got.body != first.body {
					t.Fatalf("%s with a short index = %+v, want the keys after %v", path, got, consulapi.ForeignPause)
				}
			}
			if got := c.do("GET", path+"&index="+first.index, ""); got.took < time.Minute {
				t.Errorf("%s with the header's index = %+v, want it to wait", path, got)
			}
		}
	})
}
