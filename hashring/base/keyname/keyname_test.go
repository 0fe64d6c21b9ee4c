package keyname

import (
	"path"
	"strings"
	"testing"
)

func TestRules(t *testing.T) {
	// The number of rules that take a name, and a part of its warning.
	for name, want := range map[string]struct {
		rules   int
		warning string
	}{
		"app/host": {3, ""}, "a b/": {3, ""}, "100%": {3, ""}, "a/.b/...": {3, ""}, "café": {3, ""},
		"cafe\u0301": {3, `"cafe\u0301" is not in Unicode's composed form`},
		"app//host":  {2, "two slashes"}, "/app": {2, "begins with a slash"}, "host ": {2, "spaces"},
		"My%20Report": {2, "spaces"}, "%2e%2e": {2, "traversal"}, "a\u00a0b": {2, "U+00A0"},
		"o/./b": {1, `"."`}, "../a": {1, "traversal"}, "host\r": {1, `"host\r": it has the character U+000D`},
		"a%20b": {2, "percent signs"}, "a\x00": {1, "?key="},
		"\xff": {0, "UTF-8"}, strings.Repeat("k", MaxLen+1): {0, "1024"},
	} {
		for i, check := range []func(string) error{Check, CheckPath, CheckConsul} {
			if err := check(name); (err == nil) != (i < want.rules) {
				t.Errorf("rule %d of %.20q: %v", i+1, name, err)
			}
		}
		if got := Warning(name); !strings.Contains(got, want.warning) || (want.warning == "" && got != "") {
			t.Errorf("Warning(%.20q) = %s, want %q", name, got, want.warning)
		}
	}
}

func FuzzRules(f *testing.F) {
	for _, name := range []string{"a", "a/", "/", ".", "a/..", "a//", "\n", "é\u202e"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		clean := path.Clean("/kv/"+name) == strings.TrimSuffix("/kv/"+name, "/")
		if name != "" && CheckConsul(name) == nil && (CheckPath(name) != nil || !clean) {
			t.Errorf("Consul's rule takes %q", name)
		}
		if warning := Warning(name); strings.ContainsFunc(warning, func(r rune) bool { return r < ' ' || r > '~' }) {
			t.Errorf("%q can't be a header", warning)
		}
	})
}

func TestAnInvisibleCharacterGetsAWarning(t *testing.T) {
	for key, want := range map[string]bool{"host\ufe0f": true, "\u3164host": true, "\u2764\ufe0f": false, "설정": false,
		"1\ufe0f\u20e3": false} {
		if got := Warning(key); (got != "") != want {
			t.Errorf("Warning(%+q) = %q", key, got)
		}
	}
}

// Which keys fit into a path must not change with the Unicode version of Go.
func TestCharactersAfterUnicode15FitNoPathOfConsul(t *testing.T) {
	const shakingFace, faceWithBagsUnderEyes = "\U0001FAE8", "\U0001FAE9" // of Unicode 15 and 16
	if err := CheckConsul("a/" + shakingFace); err != nil {
		t.Error(err)
	}
	if CheckConsul("a/"+faceWithBagsUnderEyes) == nil {
		t.Error("a character of Unicode 16 passes")
	}
}
