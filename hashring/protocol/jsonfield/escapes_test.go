package jsonfield

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// escapeByByte is what AppendEscaped has to equal.
func escapeByByte(s []byte) (b []byte) {
	for _, c := range s {
		if i := strings.IndexByte("\t\n\r\"\\", c); i >= 0 {
			b = append(b, '\\', `tnr"\`[i])
		} else if c < ' ' {
			b = fmt.Appendf(b, `\u%04x`, c)
		} else {
			b = append(b, c)
		}
	}
	return b
}

func checkEscapes(t *testing.T, s []byte) {
	t.Helper()
	want := escapeByByte(s)
	if got := AppendEscaped([]byte("x"), s); !bytes.Equal(got[1:], want) || EscapedLen(s) != len(want) {
		t.Fatalf("AppendEscaped(%q) = %s, and EscapedLen = %d, want %s", s, got[1:], EscapedLen(s), want)
	}
	isText := !bytes.ContainsFunc(s, func(c rune) bool { return c < ' ' && !strings.ContainsRune("\t\n\r", c) })
	if back, ok := Decode(want, false); ok != isText || (ok && !bytes.Equal(back, s)) {
		t.Fatalf("Decode(%s) = %q, %v", want, back, ok)
	}
}

func TestEachByteIsEscapedInEachPosition(t *testing.T) {
	for _, around := range []string{"a", `\`, "\xc3"} {
		for c := range 256 {
			for at := range 19 {
				s := bytes.Repeat([]byte(around), 19)
				s[at] = byte(c)
				checkEscapes(t, s)
			}
		}
	}
}

// Any bytes are escaped correctly. Read as escaped text, they are rejected unless they are one whole JSON string.
func FuzzEscapes(f *testing.F) {
	for _, s := range []string{`a"b`, `a\`, `\n"`, `\x`, `1234567\"`, `1234567\\"`, `\n345678"2345678`, `\u0041`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, s []byte) {
		checkEscapes(t, s)
		got, ok := Decode(s, false)
		if !ok || bytes.ContainsFunc(s, func(c rune) bool { return c < ' ' || c > '~' }) {
			return
		}
		var want string
		if err := json.Unmarshal(fmt.Appendf(nil, `"%s"`, s), &want); err != nil || string(got) != want {
			t.Fatalf("Decode(%s) = %q, want %q, %v", s, got, want, err)
		}
	})
}

func BenchmarkEscapes(b *testing.B) {
	var file []byte
	for i := 0; len(file) < 100<<10; i++ {
		file = fmt.Appendf(file, "%*s\"name%d\": \"%x\",\n", 2+i*i%7, "", i, i*i*i*i*7919)
	}
	line := Append(nil, "", file)
	b.Run("Append", func(b *testing.B) {
		for b.Loop() {
			line = Append(line[:0], "", file)
		}
	})
	b.Run("Decode", func(b *testing.B) {
		for b.Loop() {
			Decode(line[len(`"":"`):len(line)-1], false)
		}
	})
}
