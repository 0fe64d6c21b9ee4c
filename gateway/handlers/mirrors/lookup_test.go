package mirrors

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

func TestALookUpDescribesKeysWithoutTheirValues(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.store.Seed(record.Record{Key: "app/db/a", Value: []byte("1"), Flags: 7, Type: "text/plain", Expires: 1 << 32},
			record.Record{Key: "app/db/b & c", Value: []byte(strings.Repeat("v", 100<<10)), Lock: &record.Lock{Session: "s"}},
			record.Record{Key: "app/secret"})
		g.token = "app"
		pathOf := func(folder string, keys ...string) string {
			return stepPath + folder + "?" + checkpoint.NewLookUp(folder, keys).Parameters().Encode()
		}
		var got checkpoint.Entries
		if err := json.Unmarshal(g.expect(200, "", "GET", pathOf("app/", "app/db/a", "app/db/b & c", "app/db/d"), nil), &got); err != nil {
			t.Fatal(err)
		}
		// Mirrors of other releases add these hashes to their checkpoints.
		want := []checkpoint.Entry{
			{Key: "app/db/a", Version: g.store.Held("app/db/a").Known(), Hash: 4214123966043106835, Expires: 1 << 32, Bytes: 1},
			{Key: "app/db/b & c", Version: g.store.Held("app/db/b & c").Known(), Hash: 610031051990948395,
				Bytes: 100 << 10, Locked: true},
			{Key: "app/db/d"},
		}
		if !slices.Equal(got.Keys, want) {
			t.Errorf("the keys are %+v, want %+v", got.Keys, want)
		}
		g.expect(403, "app/secret", "GET", pathOf("app/", "app/db/a", "app/secret"), nil)
		g.expect(403, "forbidden", "GET", pathOf("", "app/db/a"), nil)
		g.expect(400, "send fewer", "GET", stepPath+"app/?"+strings.Repeat("name=a&", checkpoint.MaxNames+1), nil)
		g.expect(400, "bad_key", "GET", stepPath+"app/?name=%ff", nil)
	})
}

func TestALookUpFitsIntoAURL(t *testing.T) {
	var keys []string
	for _, letter := range "äöüß" {
		keys = append(keys, "app/"+string(letter)+strings.Repeat("ü", 500))
	}
	slices.Sort(keys)
	l := checkpoint.NewLookUp("app/", keys)
	if got := l.Keys("app/"); !slices.Equal(got, keys[:2]) || len(l.Parameters().Encode()) > 8000 {
		t.Errorf("%d keys in a query of %d bytes, want the first 2", len(got), len(l.Parameters().Encode()))
	}
}
