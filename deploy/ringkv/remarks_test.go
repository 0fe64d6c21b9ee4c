//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/internal/clitest"
)

func TestPutNamesADecomposedTwin(t *testing.T) {
	for _, exists := range []bool{true, false} {
		said := clitest.Hints(t)
		_, _, err := clitest.Play(t, changecmd.Put, []string{"caf\u00e9", "1"}, func(r *http.Request, _ string) (int, io.Reader) {
			if r.URL.Path == "/v1/kv/cafe\u0301" && !exists {
				return 404, strings.NewReader("")
			}
			return 200, strings.NewReader("true")
		})
		if text := said(); err != nil || strings.Contains(text, "looks the same") != exists {
			t.Errorf("put says %q (%v)", text, err)
		}
	}
}

func TestImportNamesWhatIsTooLong(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	for text, want := range map[string]string{
		clitest.ExportLine(1) + `{"key":"` + strings.Repeat("k",
			1025) + `","value":""}`: "line 2: a key has at most 1024 bytes. Nothing was stored",
		`{"key":"large","value":"---"}`: "line 1: large: the value has 3 bytes",
	} {
		clitest.WriteFile(t, file, []byte(text))
		_, _, err := clitest.Play(t, backupcmd.Import, []string{file}, func(*http.Request, string) (int, io.Reader) {
			return 413, strings.NewReader(`{"error":"value_too_large","detail":"send fewer lines","outcome":"none"}`)
		})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("import fails with %v, want %q", err, want)
		}
	}
}
