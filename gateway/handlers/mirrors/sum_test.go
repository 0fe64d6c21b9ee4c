package mirrors

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

func (g *gateway) sum(folder string, q checkpoint.SumQuery) (sum checkpoint.Sum) {
	g.t.Helper()
	if q.MaxBytes == 0 {
		q.MaxBytes = 1 << 30
	}
	if err := json.Unmarshal(g.expect(200, "hash", "GET", stepPath+folder+"?"+q.Parameters().Encode(), nil), &sum); err != nil {
		g.t.Fatal(err)
	}
	return sum
}

func TestASumHasWhatAMirrorCopiesOfARange(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		soon, large := time.Now().Add(time.Minute).Unix(), []byte(strings.Repeat("v", 100<<10))
		for _, folder := range []string{"app/", "copy/"} {
			g.store.Seed(record.Record{Key: folder + "b", Value: []byte("1"), Flags: 7, Type: "text/plain", Expires: 1 << 32},
				record.Record{Key: folder + "large", Value: large}, record.Record{Key: folder + "z", Value: []byte("1")})
		}
		others := []record.Record{{Key: "app/a"}, {Key: "app/zz"}, {Key: "app/secret"}, {Key: "app/ttl", Expires: soon},
			{Key: "app/leader", Lock: &record.Lock{Session: "s", Delete: true}}}
		for i := range 2100 {
			others = append(others, record.Record{Key: fmt.Sprint("app/private/", i)})
		}
		g.store.Seed(others...)
		want := g.sum("copy/", checkpoint.SumQuery{})
		// Gateways of different releases compare these sums.
		if pinned := (checkpoint.Sum{Hash: 8489951919589360262, Bytes: int64(9 + len(large))}); want != pinned {
			t.Errorf("the sum is %+v, want %+v", want, pinned)
		}
		g.token = "app"
		q := checkpoint.SumQuery{Range: checkpoint.Range{After: []byte("app/a"), UpTo: []byte("app/z")},
			Exclude: []string{"private/"}, ExpiresAfter: soon}
		if got := g.sum("app/", q); got != want {
			t.Errorf("the sum is %+v, want %+v", got, want)
		}
		q.MaxBytes = 1
		if got := g.sum("app/", q); got.Bytes != 2 {
			t.Errorf("the sum goes on to %+v", got)
		}
		g.expect(403, "forbidden", "GET", stepPath+"copy/?"+q.Parameters().Encode(), nil)
		g.expect(200, "", "HEAD", stepPath+"app/?"+q.Parameters().Encode(), nil)
		g.expect(400, "needs range", "GET", stepPath+"app/", nil)
		g.expect(400, "with its slash", "GET", stepPath+"app", nil)
	})
}
