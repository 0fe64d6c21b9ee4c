//go:build unix

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
)

// What was stored comes back after an export, the loss of all keys, and an import.
func TestEverythingSurvives(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
		for _, key := range []string{"a b ", " ", "a//b", "a/b", "a/b/", ".env", "//x", "/", "/a", "é%2F",
			`"\`, "a+b", "{", "\U0001f600", strings.Repeat("k", 1024)} {
			c.Put("/kv/"+clitest.EscapeKey(key), "", []byte(key))
		}
		mebibytes := 8 << 20
		for key, value := range map[string][]byte{
			"empty": nil, "zeros": make([]byte, mebibytes), "quotes": bytes.Repeat([]byte(`"`), mebibytes),
			"text": bytes.Repeat([]byte("text"), mebibytes/4), "lines": []byte("a\r\n\tb\n"),
			"bom":    []byte("\ufeff"),
			"latin1": []byte("caf\xe9"), "json": []byte(`{"key":"a","value":"}"}`),
		} {
			c.Put("/kv/"+key, "text/plain; charset=utf-8", value)
		}
		c.Put("/v1/kv/flags?flags=18446744073709551615", "", []byte("v"))
		c.Put("/v1/kv/folder/", "", nil)
		c.Put("/kv/soon?ttl=5h", "", []byte("v"))
		want := c.Entries()

		status, lines, errs := c.Ringkv("export")
		if n := strings.Count(lines, "\n"); status != 0 || n != len(want) || errs != "" {
			t.Fatalf("export: status %d, %d keys of %d, %s", status, n, len(want), errs)
		}
		file := filepath.Join(t.TempDir(), "keys.jsonl")
		if err := os.WriteFile(file, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Send("DELETE", "/v1/kv/?recurse", "", nil)
		if left := c.Entries(); len(left) > 0 {
			t.Fatalf("%d keys are left", len(left))
		}
		stored := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", len(want))
		if status, out, errs := c.Ringkv("import", file); status != 0 || out != stored {
			t.Fatalf("import: status %d, %s%s, want %s", status, out, errs, stored)
		}
		got := c.Entries()
		for i, e := range want {
			if i >= len(got) || !reflect.DeepEqual(got[i], e) {
				t.Fatalf("entry %d is not the same after an import: want %.200v", i, e)
			}
		}
		if _, out, _ := c.Ringkv("import", file); !strings.HasPrefix(out, "0 keys stored, ") {
			t.Errorf("a second import: %s, want no key stored", out)
		}
		if _, some, _ := c.Ringkv("export", "a/"); strings.Count(some, "\n") != 3 {
			t.Errorf("export a/ prints %q, want three keys", some)
		}
		var folders []string
		_, sizes, _ := c.Ringkv("du", "a/")
		for line := range strings.Lines(sizes) {
			folders = append(folders, strings.Join(strings.Fields(line), " "))
		}
		if want := []string{"1 4 a//", "1 4 a/b/", "1 3 a/"}; !reflect.DeepEqual(folders, want) {
			t.Errorf("du a/ prints %q, want %q", folders, want)
		}
	})
}
