//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"ringkv/deploy/process"
	"ringkv/gateway/settings"
	"ringkv/integration/tier"
)

// ringkv runs the program, and returns its exit status and what it prints.
func ringkv(args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = settings.Main("ringkv", "test", args, &o, &e, start)
	return status, o.String(), e.String()
}

// binDir is where the tests build programs. TestMain creates and removes it.
var binDir string

// built returns the path of a program of this module, which it builds once for all tests.
func built(t *testing.T, name, pkg string) string {
	t.Helper()
	program := filepath.Join(binDir, name)
	if _, err := os.Stat(program); err != nil {
		if out, err := exec.Command("go", "build", "-o", program, pkg).CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v: %s", name, err, out)
		}
	}
	return program
}

// startNode starts a node that keeps its keys in memory, and returns its address.
func startNode(t *testing.T) string {
	program, log := built(t, "kvnode", "ringkv/node"), filepath.Join(t.TempDir(), "node.log")
	ports, err := process.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := process.Loopback(ports[0])
	node, err := process.Start(process.Command{Name: "node", Path: program, Log: log,
		Args: []string{"-addr", addr, "-nodes", addr, "-replicas", "1", "-store", "memory"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Kill(); err != nil {
			t.Error(err)
		}
	})
	if err := process.Await(t.Context(), "the node serves", func(ctx context.Context) error {
		return process.Ask(ctx, "PUT", "http://"+addr+"/kv/ready", "", nil)
	}, node); err != nil {
		t.Fatal(err)
	}
	return addr
}

// put sends a PUT, with a Content-Type if there is one.
func put(t *testing.T, url, contentType string, value []byte) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "PUT", url, bytes.NewReader(value))
	if err != nil {
		t.Fatal(err)
	}
	if contentType != "" {
		r.Header.Set("Content-Type", contentType)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		t.Fatalf("PUT %s: %s", url, resp.Status)
	}
}

// An entry is what clients see of a key, besides its version.
type entry struct {
	Key        string
	Flags      uint64
	Value      []byte
	ExpireTime string
	Type       string
}

func entries(t *testing.T, addr string) (all []entry) {
	t.Helper()
	resp, err := http.Get("http://" + addr + "/v1/kv/?recurse")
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
			resp, err := http.Head("http://" + addr + "/kv/" + escape(e.Key) + "?raw")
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
	tier.SkipUnderRace(t)
	addr := startNode(t)
	t.Setenv("RINGKV_GATEWAY", addr)
	for _, key := range []string{"a b ", " ", "a//b", "a/b", "a/b/", ".env", "//x", "/", "/a", "é%2F",
		`"\`, "a+b", "{", "\U0001f600", strings.Repeat("k", 1024)} {
		put(t, "http://"+addr+"/kv/"+escape(key), "", []byte(key))
	}
	mebibytes := 8 << 20
	for key, value := range map[string][]byte{
		"empty": nil, "zeros": make([]byte, mebibytes), "quotes": bytes.Repeat([]byte(`"`), mebibytes),
		"text": bytes.Repeat([]byte("text"), mebibytes/4), "lines": []byte("a\r\n\tb\n"),
		"bom":    []byte("\ufeff"),
		"latin1": []byte("caf\xe9"), "json": []byte(`{"key":"a","value":"}"}`),
	} {
		put(t, "http://"+addr+"/kv/"+key, "text/plain; charset=utf-8", value)
	}
	put(t, "http://"+addr+"/v1/kv/flags?flags=18446744073709551615", "", []byte("v"))
	put(t, "http://"+addr+"/v1/kv/folder/", "", nil)
	put(t, "http://"+addr+"/kv/soon?ttl=5h", "", []byte("v"))
	want := entries(t, addr)

	status, lines, errs := ringkv("export")
	if n := strings.Count(lines, "\n"); status != 0 || n != len(want) || errs != "" {
		t.Fatalf("export: status %d, %d keys of %d, %s", status, n, len(want), errs)
	}
	file := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(file, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := process.Ask(t.Context(), "DELETE", "http://"+addr+"/v1/kv/?recurse", "", nil); err != nil {
		t.Fatal(err)
	}
	if left := entries(t, addr); len(left) > 0 {
		t.Fatalf("%d keys are left", len(left))
	}
	stored := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", len(want))
	if status, out, errs := ringkv("import", file); status != 0 || out != stored {
		t.Fatalf("import: status %d, %s%s, want %s", status, out, errs, stored)
	}
	got := entries(t, addr)
	for i, e := range want {
		if i >= len(got) || !reflect.DeepEqual(got[i], e) {
			t.Fatalf("entry %d is not the same after an import: want %.200v", i, e)
		}
	}
	if _, out, _ := ringkv("import", file); !strings.HasPrefix(out, "0 keys stored, ") {
		t.Errorf("a second import: %s, want no key stored", out)
	}
	if _, some, _ := ringkv("export", "a/"); strings.Count(some, "\n") != 3 {
		t.Errorf("export a/ prints %q, want three keys", some)
	}
	var folders []string
	_, sizes, _ := ringkv("du", "a/")
	for line := range strings.Lines(sizes) {
		folders = append(folders, strings.Join(strings.Fields(line), " "))
	}
	if want := []string{"1 4 a//", "1 4 a/b/", "1 3 a/"}; !reflect.DeepEqual(folders, want) {
		t.Errorf("du a/ prints %q, want %q", folders, want)
	}
}
