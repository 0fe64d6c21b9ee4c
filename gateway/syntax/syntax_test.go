package syntax

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
	"unicode"

	utf "golang.org/x/text/encoding/unicode"
)

const shop = "server:\n  port: 8080\n  host: one\n"

// verdict returns the format and the line of the alarm, or "" if there is none.
func verdict(key, old, value string) string {
	if found, ok := errors.AsType[*Error](Check(key, []byte(old), []byte(value))); ok {
		return fmt.Sprint(found.Format, " ", found.Line)
	}
	return ""
}

func entries(format string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format, i)
	}
	return text.String()
}

var examples = []struct{ name, key, old, value, want string }{
	{"lost indentation", "data", shop, "server:\n  port: 8080\nssl: true\n  host: one\n", "YAML 4"},
	{"half indentation", "data", shop, shop + " ssl: true\n\n# a\n# b\nc: 1\nd: 2\n", "YAML 4"},
	{"far from the block's start", "data", shop, "# a\n" + shop + entries("  k%d: 1\n", 200) + "  - x\n" + shop, "YAML 205"},
	{"tab", "data", shop, shop + "\tssl: true\nb: 1\n", "YAML 4"},
	{"no colon", "data", shop, shop + "  ssl\n\n  b: 1\n", "YAML 4"},
	{"colon in the first line", "data", shop, "a: b: c\n" + shop, "YAML 1"},
	{"open quote", "data", shop, "a: \"b\n" + shop, "YAML 1"},
	{"open bracket", "data", shop, shop + "a: [1, 2\nb: 1\nc: 2\n", "YAML 4"},
	{"unknown alias", "data", shop, shop + "a: *b\nc: 1\nd: 1\n", "YAML 4"},
	{"control character", "data", shop, shop + "a: \x1b\nc: 1\n", "YAML 4"},
	{"Latin-1", "data", shop, shop + "a: gr\xfcn\nc: 1\n", "YAML 4"},
	{"repeated key", "data", shop, shop + "  'port': 1\n", "YAML 4"},
	{"line separator", "data", shop, "a: 'b\u2028c'\na: 1\n", "YAML 2"},
	{"second document", "data", "---\n---\n" + shop, shop + "---\na: 1\n b: 2\n", "YAML 6"},
	{"two entries", "data", "a: 1\nb: 2\n", "a: [\n", "YAML 1"},
	{"nested list", "data", "a:\n- 1\n", "a: [\n", "YAML 1"},
	{"list with an extension", "a.yml", "- 1\n", "- 1\nb: 2\n", "YAML 2"},
	{"new YAML", "a.YAML", "", "a: 1\n b: 2\n", "YAML 2"},
	{"YAML that had only comments", "a.yml", "# nothing yet\n\n--- # here\n", "a: 1\n b: 2\n", "YAML 2"},
	{"new JSON", "a.json", "", "{\n\"a\": 1,\n}\n", "JSON 3"},
	{"emptied JSON", "data", "[1]", "", "JSON 1"},
	{"cut JSON", "data", "[1]", "[1,\n2\n", "JSON 2"},
	{"YAML for JSON", "data", "{}", shop, "JSON 1"},
	{"repeated member", "data", "{}", "{\"a\": {\"b\": 1e999},\n\"\\u0061\" : 2}", "JSON 2"},
	{"broken beside repeated members", "data", `{"//":1,"//":2}`, "{", "JSON 1"},

	{"documents", "data", shop, "%YAML 1.2\n---\n" + shop + "---\n" + shop + "...\n", ""},
	{"anchors", "data", shop, "a: &a {x: 1}\nb: &b {y: 1}\nc:\n  <<: *a\n  <<: *b\n  x: 2\n", ""},
	{"tags and variables", "data", shop, "a: !Ref b\nc: ${HOST:localhost}:${PORT}\n1: a\n'1': b\n", ""},
	{"escaped slash", "data", shop, `a: "b\/c\\/d"`, ""},
	{"only a comment", "data", shop, "# nothing\n", ""},
	{"JSON for YAML", "data", shop, `{"a": "\ud83d\ude00"}`, ""},
	{"empty YAML is filled", "a.yaml", "{}\n", shop, ""},
	{"equal names in other places", "data", "{}", `{"a": "a", "b": [{"a": 1}, {"a": ["a", "a"]}]}`, ""},
	{"members as comments", "data", `{"//":1,"//":2}`, `{"//":1,"//":3}`, ""},
	{"sentence", "data", "Note: closed\n", "Note: open: 9 to 5\n", ""},
	{"dialogue", "data", "Q: a\nA: b\nQ: c\n", "Q: a: b\n", ""},
	{"heading", "data", "# Notes\n", "# Notes\na: b: c\n", ""},
	{"number", "data", "40", "forty: [", ""},
	{"INI", "data", "[a]\nb=1\n", "[a]\nb=[\n", ""},
	{"template", "a.yaml", "{{ if .A }}\na: 1\n{{ end }}\n", "{{ if .B }}\na: 1\n{{ end }}\n", ""},
	{"template that parses by accident", "a.yaml", "a: {{ .A }}\nb: 1\n", "a: {{ .A }}:{{ .B }}\nb: 1\n", ""},
	{"JSON that never parsed", "a.json", `{"a": 1, "b": $B}`, `{"a": 1, "b": ${B}}`, ""},
	{"new without an extension", "a.json/data", "", "{", ""},
}

func TestExamplesAsPeopleSaveThem(t *testing.T) {
	forms := map[string]func(string) string{
		"plain":            func(s string) string { return s },
		"byte order mark":  func(s string) string { return byteOrderMark + s },
		"CRLF":             func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"trailing spaces":  func(s string) string { return strings.ReplaceAll(s, "\n", "  \n") },
		"no final newline": func(s string) string { return strings.TrimSuffix(s, "\n") },
	}
	for form, save := range forms {
		for _, e := range examples {
			if got := verdict(e.key, save(e.old), save(e.value)); got != e.want {
				t.Errorf("%s, %s: got %q, want %q", e.name, form, got, e.want)
			}
		}
	}
}

func TestUTF16(t *testing.T) {
	encoder := utf.UTF16(utf.LittleEndian, utf.UseBOM).NewEncoder()
	for _, e := range [][3]string{{"a.yml", shop, ""}, {"a.yml", shop + " a: 1", "YAML 4"}, {"a.json", "{}", "JSON 1"}} {
		value, err := encoder.String(e[1])
		if got := verdict(e[0], "", value); err != nil || got != e[2] {
			t.Errorf("%q: got %q, %v", e, got, err)
		}
	}
}

func TestMessage(t *testing.T) {
	err := Check("shop/data", []byte(shop), []byte(shop+"  port: 1\n"))
	want := `the new value of "shop/data" is not valid YAML, at line 4: "port" repeats the key of line 2`
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestExtremeValuesTakeBoundedMemory(t *testing.T) {
	bomb := "a0: &a0 [x, x]\n"
	for i := range 100 {
		bomb += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	for _, e := range []struct{ name, old, value, want string }{
		{"aliases", bomb, bomb + "a0: 1\n", "YAML 102"},
		{"cycle", shop, "a: &a [*a]\n", ""},
		{"brackets", shop, strings.Repeat("[", MaxBytes), "YAML 1"},
		{"dashes", shop, strings.Repeat("- ", MaxBytes/2), "YAML 1"},
		{"JSON brackets", "[]", strings.Repeat("[", MaxBytes), "JSON 1"},
		{"too dense", shop, "{" + strings.Repeat("a,", MaxBytes/2-1), ""},
		{"a directive", shop, "%TAG !e! tag:example.com,2000:\n---\na: !e!b 1\na: 2\n", "YAML 4"},
		{"many directives", shop, entries("%%TAG !%d! b\n", 60_000) + "--- ]", ""},
		{"long directive", shop, "%TAG ! " + strings.Repeat("a", 100_000) + "\n---\n" + entries("- !%d\n", 2000), ""},
		{"too large", "[]", strings.Repeat("[", MaxBytes+1), ""},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := verdict("data", e.old, e.value)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; got != e.want || allocated > 128<<20 {
			t.Errorf("%s: got %q with %d MiB, want %q", e.name, got, allocated>>20, e.want)
		}
	}
}

func TestLargeMappingsTakeLinearTime(t *testing.T) {
	for _, e := range []struct{ key, first, entry, last, format string }{
		{"a.yml", "a:\n", "  k%d: 1\n", "  k0: 2\n", "YAML"},
		{"a.yml", "a:\n", "  k%d: 1\n", " b: 2\nc: 3\n", "YAML"},
		{"a.json", "{\n", "\"k%d\": 1,\n", `"k0": 2}`, "JSON"},
	} {
		// Both measurements parse the same number of entries. Quadratic work would make one 100 times as long.
		const total = 40_000
		measure := func(n int) time.Duration {
			value, want := e.first+entries(e.entry, n)+e.last, fmt.Sprint(e.format, " ", n+2)
			start := time.Now()
			for range total / n {
				if got := verdict(e.key, "", value); got != want {
					t.Fatalf("%q: got %q, want %q", e, got, want)
				}
			}
			return time.Since(start)
		}
		isLinear := false
		for try := 0; try < 3 && !isLinear; try++ {
			isLinear = measure(total) < 8*measure(total/100)
		}
		if !isLinear {
			t.Errorf("%q: an entry of a large mapping takes over 8 times as long as one of a small mapping", e)
		}
	}
}

func FuzzCheck(f *testing.F) {
	for _, e := range examples {
		f.Add(e.key, e.old, e.value)
	}
	f.Fuzz(func(t *testing.T, key, old, value string) {
		found, ok := errors.AsType[*Error](Check(key, []byte(old), []byte(value)))
		if !ok {
			return
		}
		lines := 1 + strings.Count(value, "\n") + strings.Count(value, "\r")
		if found.Line < 1 || found.Line > lines || strings.ContainsFunc(found.Error(), unicode.IsControl) {
			t.Errorf("a value of %d lines got %q", lines, found)
		}
	})
}
