package lint

import (
	"os"
	"regexp"
	"testing"
)

// Where Consul asks for a token, a new installation does, too.
func TestManifestsTrustNobodyWhereConsulHasACLs(t *testing.T) {
	setting := regexp.MustCompile(`(?m)^ *(?:- name: )?RINGKV_TRUST(?::|\s+value:) ([^,\s]+)`)
	for file, want := range map[string]int{"../kubernetes.yaml": 2, "../compose.yaml": 1} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		settings := setting.FindAllStringSubmatch(string(text), -1)
		if len(settings) != want {
			t.Errorf("%s sets RINGKV_TRUST %d times, want %d", file, len(settings), want)
		}
		for _, s := range settings {
			if s[1] != "auto" {
				t.Errorf("RINGKV_TRUST in %s begins with %s, want auto", file, s[1])
			}
		}
	}
}
