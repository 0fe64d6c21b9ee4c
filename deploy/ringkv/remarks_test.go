//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/internal/client"
)

func TestCommandsWarnOfWhatRelease04DoesNotSayOfLocks(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "a", []byte("1"))
	backup, said := filepath.Join(t.TempDir(), lastGood), hints(t)
	writeFile(t, backup, backupOf04(1))
	for version, isOld := range map[string]bool{"0.4.0": true, "0.5.0": false} {
		_, _, err := playOver(t, &stepper{commits: []string{"200"}, version: version}, applyCommand, "-yes", "-delete", ".", "app")
		if text := said(); err != nil || strings.Contains(text, "ends any lock") != isOld {
			t.Errorf("through %s, apply says %q (%v)", version, text, err)
		}
		for stored, replace := range []string{"-replace=false", "-replace"} {
			_, _, err = play(t, restoreCommand, []string{replace, backup}, func(*http.Request, string) (int, io.Reader) {
				return 200, strings.NewReader(fmt.Sprintf(`{"version":%q,"stored":%d}`, version, stored))
			})
			if text := said(); err != nil || strings.Contains(text, "ends any lock") != (isOld && stored > 0) ||
				strings.Contains(text, "back for good") != (stored > 0) {
				t.Errorf("through %s, restore %s says %q (%v)", version, replace, text, err)
			}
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

func TestExportWarnsOfShadowedKeysWithATokenForOneFolder(t *testing.T) {
	for leftOut, warns := range map[string]bool{"app/l/": true, "app/other/": false, "*": false} {
		said := hints(t)
		gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/export" {
				http.Error(w, "Permission denied", http.StatusForbidden)
				return
			}
			w.Header().Set("Ringkv-In-Consul", leftOut)
			w.Header().Set("Content-Type", "application/x-ndjson")
			_, _ = io.WriteString(w, `{"key":"app/l/k","value":"old"}`+"\n")
		}))
		through, err := client.New(gateway.URL, "")
		if err == nil {
			err = export(t.Context(), call{gateway: through, args: []string{"app/"}, out: io.Discard})
		}
		gateway.Close()
		if text := said(); err != nil || strings.Contains(text, "may be old") != warns {
			t.Errorf("with %s in Consul, export says %q (%v)", leftOut, text, err)
		}
	}
}

func TestRelease04ReplacesNoKeyOnceAnEntryHasLeftConsulKeys(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	writeFile(t, file, []byte(line(1)))
	for flag, stores := range map[string]bool{"-include-shadowed": true, "-include-shadowed=false": false} {
		stored := false
		_, _, err := play(t, importCommand, []string{"-replace", flag, file}, func(r *http.Request, _ string) (int, io.Reader) {
			stored = stored || r.URL.Path == "/import"
			return 200, strings.NewReader(`{"version":"0.4.0","consul_keys_until":{"locks/":"2000-01-01T00:00:00Z"}}`)
		})
		if stored != stores || (err == nil) != stores {
			t.Errorf("with %s, import has stored: %t (%v)", flag, stored, err)
		}
	}
}
