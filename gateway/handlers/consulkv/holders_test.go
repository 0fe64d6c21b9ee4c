package consulkv

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"ringkv/hashring/protocol/record"
)

// seedEphemeral has a session with Behavior=delete hold the key k, and returns the key's index.
func (g *lockGateway) seedEphemeral(session string) string {
	g.Seed(record.Record{Key: "k", Value: []byte("old"), Lock: &record.Lock{Session: session, Index: 1, Delete: true}})
	return fmt.Sprint(g.Held("k").Known().Index())
}

// The nodes of this test never free a key, so each request comes before they do.
func TestAWriteAfterTheEndOfASessionFindsItsKeyDeleted(t *testing.T) {
	op := func(verb, key, more string) string {
		return fmt.Sprintf(`{"KV":{"Verb":%q,"Key":%q,"Value":"bmV3"%s}}`, verb, key, more)
	}
	txn := func(ops ...string) string { return "[" + strings.Join(ops, ",") + "]" }
	const ok, conflict = http.StatusOK, http.StatusConflict
	synctest.Test(t, func(t *testing.T) {
		g, _ := newLockGateways(t)
		g.ended.Store("a", true)
		for _, c := range []struct {
			target, body    string
			status          int
			response, value string
		}{
			{"/v1/kv/k", "new", ok, "true", "new"},
			{"/v1/kv/k", "old", ok, "true", "old"},
			{"/v1/kv/k?ttl=1h", "new", ok, "true", "new"},
			{"/v1/kv/k?cas=0", "new", ok, "true", "new"},
			{"/v1/kv/k?cas=INDEX", "new", ok, "false", ""},
			{"/v1/kv/k?release=a", "new", ok, "false", ""},
			{"/v1/txn", txn(op("set", "k", "")), ok, `"Key":"k"`, "new"},
			{"/v1/txn", txn(op("set", "k", ""), op("set", "other", "")), ok, `"Key":"k"`, "new"},
			{"/v1/txn", txn(op("cas", "k", "")), ok, `"Key":"k"`, "new"},
			{"/v1/txn", txn(op("cas", "k", `,"Index":INDEX`)), conflict, "index is stale", ""},
			{"/v1/txn", txn(op("check-not-exists", "k", ""), op("set", "other", "")), ok, `"Key":"other"`, ""},
			{"/v1/txn", txn(op("check-session", "k", `,"Session":"a"`), op("set", "k", "")), conflict, "doesn't exist", ""},
			{"/v1/txn", txn(op("lock", "other", `,"Session":"b"`), op("set", "k", "")), ok, `"Key":"k"`, "new"},
		} {
			fill := strings.NewReplacer("INDEX", g.seedEphemeral("a"))
			g.expect("PUT", fill.Replace(c.target), fill.Replace(c.body), c.status, c.response)
			if rec := g.Held("k"); string(rec.Value) != c.value || rec.Holder() != "" {
				t.Errorf("%s %s leaves %q with the holder %q, want %q and none", c.target, c.body, rec.Value, rec.Holder(), c.value)
			}
		}
	})
}

func TestTheWritesOfAHolderAskConsulAtMostOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newLockGateways(t)
		for _, c := range []struct {
			target, body, holder string
			lookups              int32
		}{
			{"/v1/kv/k", "new", "a", 1},
			{"/v1/kv/k?cas=INDEX", "new", "a", 1},
			{"/v1/kv/k?acquire=a", "new", "a", 1},
			{"/v1/kv/k?release=a", "new", "", 1},
			{"/v1/txn", `[{"KV":{"Verb":"set","Key":"k"}},{"KV":{"Verb":"lock","Key":"k","Session":"a","Value":"bmV3"}}]`, "a", 1},
			{"/v1/txn", `[{"KV":{"Verb":"check-session","Key":"k","Session":"a"}},{"KV":{"Verb":"set","Key":"data"}}]`, "a", 0},
		} {
			target := strings.Replace(c.target, "INDEX", g.seedEphemeral("a"), 1)
			g.lookups.Store(0)
			g.expect("PUT", target, c.body, http.StatusOK, "")
			rec, isFenced := g.Held("k"), c.lookups == 0
			if rec.Holder() != c.holder || g.lookups.Load() != c.lookups || (string(rec.Value) == "old") != isFenced {
				t.Errorf("%s %s: %d lookups, and it leaves %q with the holder %q",
					target, c.body, g.lookups.Load(), rec.Value, rec.Holder())
			}
		}
	})
}
