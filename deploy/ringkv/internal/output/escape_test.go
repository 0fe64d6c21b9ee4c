package output

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
)

func TestValuesAreSafeForTerminals(t *testing.T) {
	for value, want := range map[string]string{"": "\n", "a\n": "a\n", "é\t\\ \ufffd": "é\t\\ \ufffd\n",
		"\x1b[2J\r\n\xff\u009b\u202e": `\x1b[2J\r` + "\n" + `\xff\u009b\u202e` + "\n"} {
		if got := string(ForTerminal([]byte(value))); got != want {
			t.Errorf("ForTerminal(%q) = %q, want %q", value, got, want)
		}
	}
}

func TestEscapedLinesStayImportable(t *testing.T) {
	large := []byte(`"` + strings.Repeat("\x7f", 1<<20) + `"`)
	if got := EscapeJSON(large, io.Discard); len(got) > len(large)+maxEscapes {
		t.Errorf("a line of %d bytes has %d in a file, too many for an import", len(large), len(got))
	}
}

func FuzzEscapeJSON(f *testing.F) {
	f.Add("\\\u009b\U000e0041")
	f.Fuzz(func(t *testing.T, s string) {
		text, _ := json.Marshal(s)
		var want, got string
		_ = json.Unmarshal(text, &want)
		if err := json.Unmarshal(EscapeJSON(text, io.Discard), &got); err != nil || got != want {
			t.Fatalf("%q comes back as %q (%v)", want, got, err)
		}
	})
}
