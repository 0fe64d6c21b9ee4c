//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

func TestRestoreWarnsOfTheSessionKeysInABackupOf04(t *testing.T) {
	backup, said := filepath.Join(t.TempDir(), lastGood), hints(t)
	writeFile(t, backup, backupOf04(1))
	for stored := range 2 {
		_, _, err := play(t, restoreCommand, []string{backup}, func(r *http.Request, _ string) (int, io.Reader) {
			if r.URL.Path == "/export" {
				return 200, http.NoBody
			}
			return 200, strings.NewReader(fmt.Sprintf(`{"stored":%d}`, stored))
		})
		if text := said(); err != nil || strings.Contains(text, "back for good") != (stored > 0) {
			t.Errorf("after %d stored keys, restore says %q (%v)", stored, text, err)
		}
	}
}

func TestPutNamesADecomposedTwin(t *testing.T) {
	for _, exists := range []bool{true, false} {
		said := hints(t)
		_, _, err := play(t, putCommand, []string{"caf\u00e9", "1"}, func(r *http.Request, _ string) (int, io.Reader) {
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
		line(1) + `{"key":"` + strings.Repeat("k", 1025) + `","value":""}`: "line 2: a key has at most 1024 bytes. Nothing was stored",
		`{"key":"large","value":"---"}`:                                    "line 1: large: the value has 3 bytes",
	} {
		writeFile(t, file, []byte(text))
		_, _, err := play(t, importCommand, []string{file}, func(*http.Request, string) (int, io.Reader) {
			return 413, strings.NewReader(`{"error":"value_too_large","detail":"send fewer lines","outcome":"none"}`)
		})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("import fails with %v, want %q", err, want)
		}
	}
}
