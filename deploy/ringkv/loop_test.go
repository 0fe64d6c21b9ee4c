//go:build unix

package main

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
)

func TestPutWarnsInALoopThatReadsAPipe(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells what the parent reads")
	}
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, "true")
	}))
	defer gateway.Close()
	dir := t.TempDir()
	self, err := os.Executable()
	if err == nil {
		err = os.Symlink(self, filepath.Join(dir, "ringkv")) // see TestMain
	}
	if err != nil {
		t.Fatal(err)
	}
	for script, warns := range map[string]bool{
		`printf 'a\nb 2\n' | while read k v; do ./ringkv put $k $v; done`:     true,
		`printf 'a\nb 2' | while read k v; do ./ringkv put $k $v; done`:       true,
		`printf 'a\nb=2' | while IFS== read k v; do ./ringkv put $k $v; done`: true,
		`printf 'a\nb' | while read k v; do ./ringkv put $k $v; done`:         true,
		`put() { ./ringkv put "$@"; true; }; printf c2VjcmV0cw== | put k -`:   false,
		`printf 'a\nb 2\n' | while read k v; do ./ringkv put $k -; done`:      false,
		`printf 'a\nb 2\n' | ./ringkv put k`:                                  false,
	} {
		shell := exec.CommandContext(t.Context(), "sh", "-c", script)
		shell.Dir, shell.Env = dir, []string{"RINGKV_GATEWAY=" + gateway.URL}
		if out, err := shell.CombinedOutput(); err != nil || bytes.Contains(out, []byte("while read")) != warns {
			t.Errorf("%s: %s (%v)", script, out, err)
		}
	}
}
