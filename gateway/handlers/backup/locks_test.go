package backup

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

func lockedStore(t *testing.T) *clustertest.Store {
	return newStore(t, record.Record{Key: "free", Value: []byte(`,"session":"x"`)},
		record.Record{Key: "held", Value: []byte("old"), Lock: &record.Lock{Session: "s", Index: 1, Delete: true}})
}

func TestAnExportNamesHoldersIfItIsAsked(t *testing.T) {
	h := newRouter(t, lockedStore(t))
	_, plain := serve(h, "GET /export", "")
	_, locks := serve(h, "GET /export?locks", "")
	var lines strings.Builder
	var holders []keyfile.Holder
	for line := range strings.Lines(locks) {
		rest, holder, err := keyfile.CutHolder([]byte(line))
		if err != nil {
			t.Fatal(err)
		}
		lines.Write(rest)
		holders = append(holders, holder)
	}
	if got := fmt.Sprint(holders); lines.String() != plain || got != "[{ false} {s true}]" {
		t.Errorf("the export is %q with the holders %s, and without them %q", lines.String(), got, plain)
	}
	if code, text := serve(h, "POST /import", locks); code != 400 {
		t.Errorf("an import of holders = %d %s", code, text)
	}
}

func TestAnImportEndsNoLock(t *testing.T) {
	const lines = `{"key":"free","value":"new"}` + "\n" + `{"key":"held","value":"new"}`
	for _, tt := range []struct{ query, want, value string }{
		{"replace", `"stored":1,"kept":1,"expired":0,"locked":1,"locked_key":"held"}`, "old"},
		{"replace&include-locked", `"stored":2,"kept":0,"expired":0}`, "new"},
	} {
		for _, narrow := range []bool{false, true} {
			f := lockedStore(t)
			var store kv.Store = f
			if narrow {
				store = struct{ kv.Store }{f}
			}
			_, text := serve(newRouter(t, store), "POST /import?"+tt.query, lines)
			if held := f.Held("held"); !strings.Contains(text, tt.want) || held.Holder() != "s" ||
				string(held.Value) != tt.value || string(f.Held("free").Value) != "new" {
				t.Errorf("?%s, narrow=%v: %s, and the lock is %q with %q", tt.query, narrow, text, held.Holder(), held.Value)
			}
		}
	}
}

func TestKeysBehindAFailedLineAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStore(t)
		f.Before(func(_ clustertest.Op, key string) error {
			if key == "a" || key == "c" {
				time.Sleep(time.Second) // fake time
				return errors.New("refused")
			}
			return nil
		})
		var lines strings.Builder
		for _, key := range []string{"a", "b", "c", "d"} {
			fmt.Fprintf(&lines, "{\"key\":%q,\"value\":\"v\"}\n", key)
		}
		_, text := serve(newRouter(t, f), "POST /import?replace", lines.String())
		if want := `"line":1,"stored":0,"kept":0,"expired":0,"stored_later":2`; !strings.Contains(text, want) {
			t.Errorf("the answer is %s, want %s", text, want)
		}
	})
}
