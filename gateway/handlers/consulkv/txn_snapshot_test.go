package consulkv

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// Many values are read twice, and fit into the memory of one reading. All of it is given back.
func TestATransactionReadsLargeValues(t *testing.T) {
	f := clustertest.NewStore(t)
	const size = 16 << 10
	h := newRouterWith(t, f, Options{}, config{MaxValue: size, MaxInflight: 64 * size})
	var reads []string
	for i := range 40 {
		key := fmt.Sprint(i)
		f.Seed(record.Record{Key: key, Value: make([]byte, size)})
		reads = append(reads, fmt.Sprintf(`{"KV":{"Verb":"get","Key":"%s"}}`, key))
	}
	for range 3 {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn",
			strings.NewReader("["+strings.Join(reads, ",")+"]")))
		if w.Code != http.StatusOK {
			t.Fatalf("40 values of 16 KiB: %d %.200s", w.Code, w.Body)
		}
	}
}

// A writer changes keys before each read of the store. With two of them it counts up a, then b, and so on.
func TestGetTreeOfABusyFolder(t *testing.T) {
	for name, tt := range map[string]struct {
		keys   []string
		writes int // after which it stops
		code   int
	}{
		"one key never rests":       {[]string{"t/a"}, math.MaxInt, 200},
		"two keys rest for a while": {[]string{"t/a", "t/b"}, 12, 200},
		"two keys never rest":       {[]string{"t/a", "t/b"}, math.MaxInt, 500},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, writes := clustertest.NewStore(t), 0
			f.Fill(numbered("t/k%d", 20)...)
			f.Before(func(op clustertest.Op, _ string) error {
				if op == clustertest.List && writes < tt.writes {
					writes++
					time.Sleep(20 * time.Millisecond)
					for _, key := range tt.keys {
						f.Seed(record.Record{Key: key, Value: fmt.Append(nil, writes)})
					}
				}
				return nil
			})
			w := sendOperation(newRouter(t, f, Options{}), "get-tree", "t/")
			var answer struct {
				Results []struct{ KV struct{ Value []byte } }
			}
			if w.Code != tt.code {
				t.Fatalf("%s: %d %.200s, want %d", name, w.Code, w.Body, tt.code)
			} else if w.Code != 200 {
				return
			}
			if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || len(answer.Results) != 20+len(tt.keys) {
				t.Fatalf("%s: %d results (%v)", name, len(answer.Results), err)
			}
			// The last pass may have read a restless key after the others, which could have changed by then.
			want := fmt.Sprint(writes)
			if writes < tt.writes {
				want = fmt.Sprint(writes - 1)
			}
			for i, key := range tt.keys {
				if got := string(answer.Results[i].KV.Value); got != want {
					t.Errorf("%s: %s is %s after %d writes", name, key, got, writes)
				}
			}
		})
	}
}

// Somebody counts up a, then b, and so on, while a transaction reads both. At any moment, a is b or
// one more.
func TestATransactionReadsOneMoment(t *testing.T) {
	f := clustertest.NewStore(t)
	h := newRouter(t, f, Options{})
	var mu sync.Mutex // guards left and writes: keys are read side by side
	left, writes := 0, 0
	write := func() {
		key, n := []string{"a", "b"}[writes%2], writes/2
		f.Seed(record.Record{Key: key, Value: fmt.Append(nil, n)})
		writes++
	}
	write()
	write()
	f.Before(func(op clustertest.Op, _ string) error {
		if op != clustertest.Get {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		for range min(left, 3) {
			left--
			write()
		}
		return nil
	})
	read := func(most int) *httptest.ResponseRecorder {
		left = most
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn", strings.NewReader(
			`[{"KV":{"Verb":"get","Key":"a"}},{"KV":{"Verb":"get","Key":"b"}}]`)))
		return w
	}
	for most := range 30 {
		w := read(most)
		var answer struct {
			Results []struct{ KV struct{ Value []byte } }
		}
		err := json.Unmarshal(w.Body.Bytes(), &answer)
		if err != nil || w.Code != http.StatusOK || len(answer.Results) != 2 {
			t.Fatalf("a transaction = %d %s (%v)", w.Code, w.Body, err)
		}
		var a, b int
		fmt.Sscan(string(answer.Results[0].KV.Value), &a)
		fmt.Sscan(string(answer.Results[1].KV.Value), &b)
		if a != b && a != b+1 {
			t.Errorf("after %d writes, a is %d and b is %d: never at one moment", most, a, b)
		}
	}
	if w := read(1 << 30); w.Code != http.StatusInternalServerError {
		t.Errorf("while the keys always change: %d %s, want 500", w.Code, w.Body)
	}
}
