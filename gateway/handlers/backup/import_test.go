package backup

import (
	"compress/gzip"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/allocs"
)

func zipped(s string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, s)
	_ = w.Close()
	return b.String()
}

// /import takes the same files as `ringkv import`.
func TestImportOfFiles(t *testing.T) {
	const line = `{"key":"a","value":"hello"}` + "\n"
	for _, tt := range []struct {
		name, file string
		code       int
		want       string // in the answer
		value      string // of a
	}{
		{"gzip", zipped(line), 200, `"stored":1`, "hello"},
		{"a byte order mark", "\ufeff" + line, 200, `"stored":1`, "hello"},
		{"jq", "{\n  \"key\": \"a\",\n  \"value\": \"hello\"\n}\n", 200, `"stored":1`, "hello"},
		{"curl -d", `{"key":"b","value":""}` + line, 200, `"stored":2`, "hello"},
		{"consul kv export", `[{"key":"a","flags":0,"value":"aGVsbG8="}]`, 200, `"stored":1`, "hello"},
		{"its entries as lines", `{"key":"a","flags":0,"value":"aGVsbG8="}`, 400, "jq -s", ""},
		{"its entries without flags", `{"key":"a","value":"aGVsbG8="}`, 200,
			`"expired":0,"warning":"all values look like base64`, "aGVsbG8="},
		{"base64 among text", `{"key":"b","value":"aGVsbG8="}` + line, 200, `"expired":0}`, "hello"},
		{"text in an array", `[{"key":"a","value":"true"},` + "\n" + `{"key":"b","value":"x.y"}]`, 400,
			`"line":2,"stored":0`, ""},
		{"no value", line + `{"key":"a"}`, 400, `"line":2,"stored":1`, "hello"},
		{"an object as a value", `{"key":"a","value":{"port":1}}`, 400, "a value is text", ""},
		{"cut gzip", zipped(line)[:20], 400, "cut off", ""},
		{"a gzip bomb", zipped(line + strings.Repeat(" ", 3<<20)), 413, "send fewer lines", ""},
	} {
		f := newStore(t)
		code, text := serve(newRouter(t, f), "POST /import?replace", tt.file)
		if got := string(f.Held("a").Value); code != tt.code || !strings.Contains(text, tt.want) ||
			got != tt.value {
			t.Errorf("%s: %d %s, a is %q, want %d with %s, and %q", tt.name, code, text, got, tt.code,
				tt.want, tt.value)
		}
	}
}

func TestAGzipBombTakesNoMemory(t *testing.T) {
	h, bomb := newRouter(t, newStore(t)), strings.Repeat(zipped(strings.Repeat(" ", 1<<20)), 100)
	allocs.Check(t, "gzip", len(bomb), 0, func() { serve(h, "POST /import", bomb) })
}

func TestTheLastValueOfAKeyWins(t *testing.T) {
	var file strings.Builder
	for i := range 400 {
		key, nth := i/2, i%2
		if i >= 200 { // these two lines of a key are in different batches
			key, nth = 100+i%100, i/300
		}
		fmt.Fprintf(&file, `{"key":"%d","value":"%s"}`+"\n", key, []string{"first", "last"}[nth])
	}
	for query, want := range map[string]string{
		"": `"stored":200,"kept":200`, "?replace": `"stored":400,"kept":0`,
	} {
		f := newStore(t)
		if _, text := serve(newRouter(t, f), "POST /import"+query, file.String()); !strings.Contains(
			text, want) {
			t.Errorf("/import%s = %s, want %s", query, text, want)
		}
		for i := range 200 {
			if got := f.Held(fmt.Sprint(i)).Value; string(got) != "last" {
				t.Fatalf("/import%s leaves %q in key %d", query, got, i)
			}
		}
	}
}

// An import leaves a locked key alone. If it is told to overwrite the value, the holder stays.
func TestImportOverALockedKey(t *testing.T) {
	lock := record.Lock{Session: "some-session", Index: 1}
	for _, tt := range []struct {
		query, counts, value string
		lock                 *record.Lock
	}{
		{"", `"stored":0,"kept":1`, "old", &lock},
		{"?replace", `"stored":0,"kept":1`, "old", &lock},
		{"?replace&include-locked", `"stored":1,"kept":0`, "new", &record.Lock{Session: lock.Session}},
	} {
		held := lock
		f := newStore(t, record.Record{Key: "leader", Value: []byte("old"), Lock: &held})
		code, text := serve(newRouter(t, f), "POST /import"+tt.query, `{"key":"leader","value":"new"}`)
		if code != 200 || !strings.Contains(text, tt.counts) {
			t.Errorf("/import%s = %d %s, want 200 with %s", tt.query, code, text, tt.counts)
		}
		if got := f.Held("leader"); string(got.Value) != tt.value || !reflect.DeepEqual(got.Lock, tt.lock) {
			t.Errorf("/import%s leaves %q with the lock %+v, want %q with %+v", tt.query, got.Value,
				got.Lock, tt.value, tt.lock)
		}
	}
}
