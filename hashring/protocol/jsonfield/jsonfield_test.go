package jsonfield

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestAppend(t *testing.T) {
	for s, want := range map[string]string{
		"":             `"v":""`,
		"a b":          `"v":"a b"`,
		"é\t\n\r\"\\/": `"v":"é\t\n\r\"\\/"`,
		"\x00":         `"v_base64":"AA=="`,
		"\xff":         `"v_base64":"/w=="`,
	} {
		if got := string(Append(nil, "v", []byte(s))); got != want {
			t.Errorf("Append(%q) = %s, want %s", s, got, want)
		}
	}
}

// What is written is valid JSON, and reads as what it was.
func FuzzAppend(f *testing.F) {
	f.Add([]byte("a\\\"\n"))
	f.Add([]byte("\xff\x00"))
	f.Add([]byte("\xff"))
	f.Add([]byte(`\\"\n\`))
	f.Fuzz(func(t *testing.T, s []byte) {
		b := Append([]byte{'{'}, "v", s)
		var members map[string]string
		if err := json.Unmarshal(append(b, '}'), &members); err != nil || len(members) != 1 {
			t.Fatalf("Append(%q) = %s: %v", s, b, err)
		}
		name, text, _ := strings.Cut(string(b), `":"`)
		back, ok := Decode([]byte(text[:len(text)-1]), strings.HasSuffix(name, Base64))
		if !ok || !bytes.Equal(back, s) {
			t.Fatalf("%s reads as %q (%v), want %q", b, back, ok, s)
		}
		if n := DecodedLen([]byte(text[:len(text)-1]), strings.HasSuffix(name, Base64)); n != len(s) {
			t.Fatalf("DecodedLen of %s = %d, want %d", b, n, len(s))
		}
	})
}
