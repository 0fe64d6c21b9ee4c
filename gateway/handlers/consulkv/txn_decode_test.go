package consulkv

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/allocs"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// wideBodies are the ways in which a body can be large: the part between « and » is repeated.
var wideBodies = []string{
	`[{"Service":{"Service":{"Proxy":{"Upstreams":[«{},»{}]}}}}]`,
	`[{"node":{"Node":{"Meta":{«"a":"",»"b":""}}}}]`,
	`[{"KV":{"Verb":"get","Key":"k"},"Check":{"Check":{"ServiceTags":[«"",»""]}}}]`,
	`[«{},»{}]`, `[«{"KV":{}},»null]`, `[«1,»1]`, `«[»`, `[{"Node":«{"a":»`, `"«a»"`, `«1»`,
	`[{«"KV":{},"kv":null,»"KV":{}}]`, `[{«"Node":{},»"Node":null}]`, `[{«"a":1,»"b":1}]`,
	`[{"KV":{«"a":1,»"b":1}}]`, `[{"KV":{«"Key":1,»"Key":"k"}}]`,
	`[{"KV":{«"kEY":"ab",»"Key":"k"}}]`,
	`[{"KV":{«"\u004bey":"\n",»"Verb":"get"}}]`, `[{"KV":{«"Value":"YQ==",»"Flags":1}}]`,
	`[{"KV":{«"Value":[1],»"Flags":1}}]`, `[{"KV":{«"Index":1,»"Flags":1}}]`,
	`[{"KV":{"Value":[«0,»0]}}]`, `[{"KV":{"Value":[«{},»0]}}]`, `[{"KV":{"Value":[«256,»0]}}]`,
	`[{"KV":{"Verb":"get","Key":"k","Value":"«AAAA»"}}]`, `[{"KV":{"Value":"«\/AAA»"}}]`,
	`[{"KV":{"Flags":«1»}}]`, `[{"KV":{"Verb":"«<»","Key":"k"}}]`,
	"[{\"KV\":{\"Verb\":\"get\",\"Key\":\"«\xff»\"}}]", "[{\"KV\":{\"Value\":\"«\xff»\"}}]",
	"[{\"KV\":{\"Verb\":\"«\xff»\",\"Key\":\"k\"}}]", "[{\"«\xff»\":1}]",
	`[{"«a»":x}]`, `[{"a":[],"«/»",}]`, "[{\"«\xff»\":x}]", `[«{"` + strings.Repeat("/", 1000) + `":»x`,
}

// A drain is a ResponseWriter that keeps nothing of the body.
type drain struct {
	*httptest.ResponseRecorder
	size int
}

func (d *drain) Write(b []byte) (int, error) {
	d.size += len(b)
	return len(b), nil
}

func sendTxn(h http.Handler, body io.Reader) *drain {
	w := &drain{ResponseRecorder: httptest.NewRecorder()}
	h.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn", body))
	return w
}

func TestATransactionAllocatesASmallMultipleOfItsSize(t *testing.T) {
	tier.CI(t)
	h := newRouter(t, clustertest.NewStore(t), Options{Consul: http.NotFoundHandler()})
	for _, pattern := range wideBodies {
		body := allocs.Widen(pattern, 128<<10)
		allocs.Check(t, pattern, len(body), 0, func() { sendTxn(h, strings.NewReader(body)) })
		allocs.Check(t, "in chunks: "+pattern, len(body), 0, func() {
			sendTxn(h, io.MultiReader(strings.NewReader(body)))
		})
	}
}

func TestATransactionKeepsNoCopiesOfAValueThatItReadsOften(t *testing.T) {
	f := clustertest.NewStore(t)
	h := newRouter(t, f, Options{})
	const size = 256 << 10
	f.Seed(record.Record{Key: "k", Value: make([]byte, size)})
	const get = `{"KV":{"Verb":"get","Key":"k"}}`
	body := "[" + strings.Repeat(get+",", maxOperations-1) + get + "]"
	allocs.Check(t, "128 reads of one value", size, 0, func() {
		if w := sendTxn(h, strings.NewReader(body)); w.size < maxOperations*size {
			t.Errorf("the answer is %d with %d bytes", w.Code, w.size)
		}
	})
}

func TestDecodedTransactionsCountAgainstMaxInflight(t *testing.T) {
	tier.CI(t)
	h := newRouter(t, clustertest.NewStore(t), Options{})
	body := allocs.Widen(`[{"KV":{"Verb":"set","Key":"k","Value":"«AAAA»"}}]`, 1<<20)
	if err := h.Values().Take(int(h.Values().MaxInflight) - len(body)*3/2); err != nil {
		t.Fatal(err)
	}
	if w := sendTxn(h, strings.NewReader(body)); w.Code != http.StatusInternalServerError {
		t.Errorf("with room for the body alone: %d, want 500", w.Code)
	}
	h.Values().Give(len(body) * 3 / 4)
	for range 2 {
		if w := sendTxn(h, strings.NewReader(body)); w.Code != http.StatusOK {
			t.Errorf("with room for twice the body: %d", w.Code)
		}
	}
}

func TestTransactionsTakeTurnsToRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		h := newRouterWith(t, f, Options{}, config{reached: limitstest.Expect(t, "txn_reads")})
		var reading atomic.Int64
		f.Before(func(clustertest.Op, string) error {
			if n := reading.Add(1); n == maxSnapshotReads+1 {
				t.Errorf("%d keys are read at a time", n)
			}
			time.Sleep(time.Second) // fake time; two passes are a long wait for the others
			reading.Add(-1)
			return nil
		})
		var clients sync.WaitGroup
		for range maxSnapshotReads {
			clients.Go(func() {
				if w := sendTxn(h, strings.NewReader(`[{"KV":{"Verb":"get-or-empty","Key":"a"}},`+
					`{"KV":{"Verb":"get-or-empty","Key":"b"}}]`)); w.Code != http.StatusOK {
					t.Errorf("a transaction = %d", w.Code)
				}
			})
		}
		clients.Wait()
	})
}

// FuzzOperations compares with how Consul decodes a body: by encoding/json, into its own types.
func FuzzOperations(f *testing.F) {
	for _, pattern := range wideBodies {
		f.Add([]byte(allocs.Widen(pattern, 40)))
	}
	for _, body := range []string{"", "x", "nul", "null x", "{}", "[] x", "[{},]", `[{"KV":1}]`,
		` [ { "KV" : { "Key" : "a" , "Flags" : 1 } , "kv" : { "Verb" : "set", "Key" : null } } ] `,
		`[{"KV":{"Key":"\ud83d\ude00\ud83d\u0041\ude00\"\\\/\b\f\n\r\t","Session":"s"}}]`,
		"[{\"\u212aV\":{\"Flag\u017f\":18446744073709551615,\"Index\":-0}}]",
		`[{"KV":{"Value":"YQ\n==","Index":1e2}}]`, `[{"KV":{"Value":[1, null ,255],"Index":7}}]`,
		`[{"KV":{"Key":"a"},"KV":null,"KV":{"Verb":"get"}},{"Node":{}},{"Check":null}]`,
	} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var theirs consul.TxnOps
		decoder := json.NewDecoder(bytes.NewReader(body))
		decoder.DisallowUnknownFields()
		refused := decoder.Decode(&theirs)
		ours, n, err := operations(body)
		var want consul.TxnOps
		forConsul := false // Consul checks those
		for _, op := range theirs[:min(len(theirs), maxOperations)] {
			if op == nil || *op == (consul.TxnOp{}) {
				continue
			}
			want = append(want, &consul.TxnOp{KV: op.KV})
		}
		for _, name := range []string{"node", "service", "check"} {
			forConsul = forConsul || bytes.Contains(bytes.ToLower(body), []byte(name))
		}
		switch {
		case refused != nil && (err != nil || forConsul):
		case refused != nil, err != nil && !strings.Contains(err.Error(), "nested"):
			t.Errorf("%q: the error is %v, and Consul's %v", body, err, refused)
		case err == nil && (n != len(theirs) || !reflect.DeepEqual(ours, want)):
			got, _ := json.Marshal(ours)
			wanted, _ := json.Marshal(want)
			t.Errorf("%q: %d operations %s, want %d %s", body, n, got, len(theirs), wanted)
		}
	})
}
