package reason

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestDecode(t *testing.T) {
	for value, want := range map[string]string{
		"a+b, as agreed": "a+b, as agreed", "Zo%C3%AB%0Anext": "Zoë\nnext", "Zoë": "Zoë",
		"50% more": "50% more", "50%ab": "50%ab", "\xff": "\uFFFD", "%20": "",
		strings.Repeat("é", MaxSize): strings.Repeat("é", 254) + "…",
	} {
		if got := Decode(value); got != want {
			t.Errorf("Decode(%q) = %q, want %q", value, got, want)
		}
	}
}

func FuzzReason(f *testing.F) {
	for _, seed := range []string{"100%25", "a\r\nX-Consul-Token: b", " Zoë\x1b[2J", "\xff%", strings.Repeat("é ", MaxSize)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := Decode(text); len(got) > MaxSize || !utf8.ValidString(got) {
			t.Errorf("Decode(%q) = %q", text, got)
		}
		value := Encode(text)
		if strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }) || Decode(value) != normalize(text) {
			t.Errorf("%q is sent as %q, and arrives as %q", text, value, Decode(value))
		}
	})
}
