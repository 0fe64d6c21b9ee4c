//go:build unix

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"ringkv/gateway/program/settings"
	"ringkv/integration/harness/tier"
)

// ringkv runs the program, and returns its exit status and what it prints.
func ringkv(args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = settings.Main("ringkv", "test", args, &o, &e, start)
	return status, o.String(), e.String()
}

// An entry is what clients see of a key, besides its version.
type entry struct {
	Key        string
	Flags      uint64
	Value      []byte
	ExpireTime string
	Type       string
}

func (c testCluster) entries() (all []entry) {
	t := c.t
	t.Helper()
	resp, err := c.http.Get("http://" + c.addr + "/v1/kv/?recurse")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(&all); err != nil {
		t.Fatal(err)
	}
	for i, e := range all {
		if len(e.Key) < 100 { // the others have none
			resp, err := c.http.Head("http://" + c.addr + "/kv/" + escape(e.Key) + "?raw")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			all[i].Type = resp.Header.Get("Content-Type")
		}
	}
	return all
}

// escape writes each byte of a key as %41.
func escape(key string) string {
	return strings.ReplaceAll(fmt.Sprintf("% x", " "+key), " ", "%")[2:]
}

// What was stored comes back after an export, the loss of all keys, and an import.
func TestEverythingSurvives(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withCluster(t, inMemory, func(t *testing.T, c testCluster) {
		for _, key := range []string{"a b ", " ", "a//b", "a/b", "a/b/", ".env", "//x", "/", "/a", "é%2F",
			`"\`, "a+b", "{", "\U0001f600", strings.Repeat("k", 1024)} {
			c.put("/kv/"+escape(key), "", []byte(key))
		}
		mebibytes := 8 << 20
		for key, value := range map[string][]byte{
			"empty": nil, "zeros": make([]byte, mebibytes), "quotes": bytes.Repeat([]byte(`"`), mebibytes),
			"text": bytes.Repeat([]byte("text"), mebibytes/4), "lines": []byte("a\r\n\tb\n"),
			"bom":    []byte("\ufeff"),
			"latin1": []byte("caf\xe9"), "json": []byte(`{"key":"a","value":"}"}`),
		} {
			c.put("/kv/"+key, "text/plain; charset=utf-8", value)
		}
		c.put("/v1/kv/flags?flags=18446744073709551615", "", []byte("v"))
		c.put("/v1/kv/folder/", "", nil)
		c.put("/kv/soon?ttl=5h", "", []byte("v"))
		want := c.entries()

		status, lines, errs := c.ringkv("export")
		if n := strings.Count(lines, "\n"); status != 0 || n != len(want) || errs != "" {
			t.Fatalf("export: status %d, %d keys of %d, %s", status, n, len(want), errs)
		}
		file := filepath.Join(t.TempDir(), "keys.jsonl")
		if err := os.WriteFile(file, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
		c.send("DELETE", "/v1/kv/?recurse", "", nil)
		if left := c.entries(); len(left) > 0 {
			t.Fatalf("%d keys are left", len(left))
		}
		stored := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", len(want))
		if status, out, errs := c.ringkv("import", file); status != 0 || out != stored {
			t.Fatalf("import: status %d, %s%s, want %s", status, out, errs, stored)
		}
		got := c.entries()
		for i, e := range want {
			if i >= len(got) || !reflect.DeepEqual(got[i], e) {
				t.Fatalf("entry %d is not the same after an import: want %.200v", i, e)
			}
		}
		if _, out, _ := c.ringkv("import", file); !strings.HasPrefix(out, "0 keys stored, ") {
			t.Errorf("a second import: %s, want no key stored", out)
		}
		if _, some, _ := c.ringkv("export", "a/"); strings.Count(some, "\n") != 3 {
			t.Errorf("export a/ prints %q, want three keys", some)
		}
		var folders []string
		_, sizes, _ := c.ringkv("du", "a/")
		for line := range strings.Lines(sizes) {
			folders = append(folders, strings.Join(strings.Fields(line), " "))
		}
		if want := []string{"1 4 a//", "1 4 a/b/", "1 3 a/"}; !reflect.DeepEqual(folders, want) {
			t.Errorf("du a/ prints %q, want %q", folders, want)
		}
	})
}
