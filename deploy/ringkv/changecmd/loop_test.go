//go:build unix

package changecmd

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/output"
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
		err = os.Symlink(self, filepath.Join(dir, "ringkv")) // see clitest.Main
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

func TestPutInALoopThatReadsAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pairs")
	clitest.WriteFile(t, path, []byte("a\nb 2\n"))
	for _, tt := range []struct {
		read       int64
		args, want string
	}{{0, "a", "a\nb 2\n<nil>"}, {2, "a -", "b 2\n<nil>"}, {2, "a", "there is no VALUE, and standard input is a file"}} {
		file, err := os.Open(path)
		if err == nil {
			defer file.Close()
			_, err = file.Seek(tt.read, io.SeekStart)
		}
		if err != nil {
			t.Fatal(err)
		}
		value, err := readValue(t.Context(), &output.Console{In: file, Err: io.Discard}, strings.Fields(tt.args)[1:])
		if got := fmt.Sprint(string(value), err); !strings.HasPrefix(got, tt.want) {
			t.Errorf("put %s after %d bytes: %q, want %q", tt.args, tt.read, got, tt.want)
		}
		if rest, _ := io.ReadAll(file); err != nil && string(rest) != "b 2\n" {
			t.Errorf("after the refusal, the loop gets %q", rest)
		}
	}
}
