package valuetext

import "testing"

func TestDecode(t *testing.T) {
	for _, tt := range []struct {
		value, text string // the text is empty if it is the value
		encoding    Encoding
	}{
		{"", "", UTF8},
		{"\ufeffcafé\x1b", "café\x1b", MarkedUTF8},
		{"\ufeffcaf\xe9", "", EightBit},
		{"caf\xe9", "", EightBit},
		{"\xff\xfe!", "", EightBit},
		{"a\x00", "", Binary},
		{"\xff\xfea\x00\xe9\x00\n\x00", "aé\n", UTF16LE},
		{"\xfe\xff\x00a\xd8\x3d\xde\x00", "a😀", UTF16BE},
		{"\xff\xfea\x00b", "", Binary},                // half a character
		{"\xff\xfea\x00\x3d\xd8", "", Binary},         // half a surrogate pair
		{"\xff\xfe\x3d\xd8a\x00", "", Binary},         // the same, before a letter
		{"\xff\xfe\x00\x00a\x00\x00\x00", "", Binary}, // UTF-32
	} {
		if tt.text == "" {
			tt.text = tt.value
		}
		if text, encoding := Decode([]byte(tt.value)); string(text) != tt.text || encoding != tt.encoding {
			t.Errorf("Decode(%q) = %q, %s, want %q, %s", tt.value, text, encoding, tt.text, tt.encoding)
		}
		if value := Encode([]byte(tt.text), tt.encoding); string(value) != tt.value {
			t.Errorf("Encode(%q, %s) = %q, want %q", tt.text, tt.encoding, value, tt.value)
		}
	}
}
