package history

import (
	"strings"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// anElection is a key that s acquires, updates and releases, that t and u acquire, and that is deleted.
func anElection() *fake {
	f := &fake{since: noon}
	for i, lock := range []record.Lock{
		{Session: "s", Index: 1}, {Session: "s"}, {Index: 1}, {Session: "t", Index: 2},
		{Session: "u", Index: 3}, {},
	} {
		f.lines = append(f.lines, asof.Line{Key: "leader", Version: minute(i + 1), Lock: &lock,
			Value: []byte("v"), Deleted: lock == record.Lock{}})
	}
	return f
}

func TestLogOfLocks(t *testing.T) {
	r := serve(t, anElection())
	for query, want := range map[string]string{
		"":                                     "lock 1, put 2, unlock 3, lock 4, lock 5, delete 6",
		"?changed&since=" + minute(4).String(): "put 4, lock 5, delete 6",
	} {
		body := ask(r, "GET /log/leader"+query).Body
		if got := strings.ReplaceAll(summary(t, body.Bytes()), "leader ", ""); got != want {
			t.Errorf("GET /log/leader%s = %s, want %s", query, got, want)
		}
		if want := minute(5).String() + `","session":"u"}`; !strings.Contains(body.String(), want) {
			t.Errorf("GET /log/leader%s = %s, want a line that ends in %s", query, body, want)
		}
	}
}

func TestLocksAtATime(t *testing.T) {
	r := serve(t, anElection())
	for _, query := range []string{"", "?recurse"} {
		got := ask(r, "GET /at/"+minute(4).String()+"/v1/kv/leader"+query).Body.String()
		if !strings.Contains(got, `"Session":"t"`) || !strings.Contains(got, `"LockIndex":2`) {
			t.Errorf("leader%s was %s, want the session t and the lock index 2", query, got)
		}
	}
}

func TestUndoBringsBackNoSession(t *testing.T) {
	f := anElection()
	store := storeOf(t, f, "leader")
	w := ask(serveFrom(t, f, store), "POST /undo/leader?to="+minute(4).String(), "If-None-Match: *")
	if now := store.Held("leader"); w.Code != 200 || !now.Exists() || now.Lock != nil {
		t.Errorf("undo = %d, and writes %+v, want the value without a lock", w.Code, now)
	}
}
