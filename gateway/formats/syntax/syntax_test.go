package syntax

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	utf "golang.org/x/text/encoding/unicode"

	"ringkv/integration/harness/tier"
)

const (
	shop          = "server:\n  port: 8080\n  host: one\n"
	indented      = "db:\n  pool: 20\n    user: shop\n"
	stillIndented = "db:\n  pool: 20\n   user: shop\n"
	conflict      = "<<<<<<< HEAD\nb=1\n=======\nb=2\n>>>>>>> main\n"
	commented     = "// settings\n{\n\"a\": \"http://b/*\\\"/\", /* c\nd */\n\"e\": 1 // \"f\n}\n"
)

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

	{"failed repair", "a.yml", indented, stillIndented, "YAML 3"},
	{"failed repair without an extension", "data", indented, stillIndented, "YAML 3"},
	{"failed repair of the first line", "data", indented, "db: a: b\n", "YAML 1"},
	{"no repair", "a.yml", indented, indented, "YAML 3"},
	{"failed repair of a repeated key", "data", shop + "  port: 1\n", shop + "  port: 2\n", "YAML 4"},
	{"failed repair within brackets", "data", "", shop + "a: [\n  1,\n  2 }\n", "YAML 6"},
	{"failed repair beside a quoted placeholder", "a.yml", "a: '{{ b }}'\n  c: 1\n", "a: '{{ b }}'\n c: 1\n", "YAML 2"},
	{"failed repair beside a variable", "data", "", "a: ${A:1}\nb: 1\n c: 1\n", "YAML 3"},
	{"failed repair of JSON", "a.json", "{\n\"a\": 1,,\n}", "{\n\"a\": 1,\n}", "JSON 3"},
	{"failed repair of JSON without an extension", "data", `{"a": 1 "b": 2}`, `{"a": 1; "b": 2}`, "JSON 1"},
	{"failed repair of a repeated member", "a.json", `{"a":1,"a":2}`, `{"a":1,"a":3}`, "JSON 1"},
	{"failed repair of JSON with a quoted variable", "a.json", `{"a": "${A}",,}`, `{"a": "${A}",}`, "JSON 1"},
	{"repair after a file's name", "data", "config/application.yml", stillIndented, "YAML 3"},
	{"tab in the first entry", "data", "", "---\n# a\nserver:\n\tport: 8080\n", "YAML 4"},
	{"failed repair of the first entry", "data", "db:\n  pool:20\n  user: a\n", "db:\n  pool:40\n  user: a\n", "YAML 3"},
	{"new JSON list", "data", "", "[\"a\",\n\"b\" \"c\"]", "JSON 2"},
	{"dots in a name", "db.production", "", indented, "YAML 3"},
	{"capital letters", "data", "", "Logging:\n  Level: a\n   File: b\n", "YAML 3"},
	{"comment without its mark in nested YAML", "data", "", shop + "\nOur database\ndb: 1\n", "YAML 5"},
	{"no colon in flat YAML", "data", "", "a: 1\nb: 2\nport 8080\nc: 3\n", "YAML 3"},
	{"assignment in nested YAML", "data", "", shop + "a=1\nb: 2\n", "YAML 4"},

	{"conflict", "a.properties", "a=1\n", "a=1\n" + conflict, "text 2"},
	{"conflict that stays", "notes", conflict, conflict + "a\n", "text 1"},
	{"conflict with its base", "a.md", "", "<<<<<<< a\n1\n||||||| b\n2\n=======\n3\n>>>>>>> c\n", "text 1"},
	{"conflict in a template", "a.yaml", "", "{{ if .A }}\n" + conflict, "YAML 2"},
	{"conflict in Latin-1", "a.properties", "", "a=\xe9\n" + conflict, "text 2"},
	{"file's name", "data", shop, "config/application.yml", "YAML 1"},
	{"file's name for a broken value", "data", indented, "config/application.yml", "YAML 1"},
	{"file's name for a new key", "a.yml", "", "config/a.yml\n", "YAML 1"},
	{"file's name for JSON", "a.json", "", "config/a.json", "JSON 1"},
	{"file's name for properties", "a.properties", "a=1\nb=2\n", `C:\config\a.properties`, "text 1"},
	{"file's name for properties without an extension", "data", "a=1\nb=2\n", "./a.properties", "text 1"},
	{"file's name for new properties", "app/a.properties", "", "config/a.properties", "text 1"},
	{"file's name for one setting", "data", "port: 8080\n", "config/application.yml", "text 1"},
	{"file's name for one property", "a.properties", "port=8080\n", "config/b.properties", "text 1"},
	{"string as second document", "a.yml", "", shop + "---\nport:1\n", "YAML 5"},
	{"password as a tag", "data", "", shop + "  password: !s3cret\n  user: a\n", "YAML 4"},
	{"template after YAML", "a.yaml", shop, "{{- if .A }}\n" + shop + "{{- end }}\n", "YAML 1"},
	{"broken beside placeholders", "a.yaml", "a: x {{ b }}\n", "a: x {{ b }}\n c: 1\n", "YAML 2"},
	{"variable after JSON", "a.json", `{"a": 1}`, `{"a": ${A}}`, "JSON 1"},
	{"first comment", "a.json", `{"a": 1}`, commented, "JSON 1"},
	{"lost comma beside comments", "a.json", commented, strings.Replace(commented, `/",`, `/"`, 1), "JSON 5"},
	{"the same without an extension", "data", commented, strings.Replace(commented, `/",`, `/"`, 1), "JSON 5"},
	{"only a comma", "a.json", "", "// a\n[,]", "JSON 2"},
	{"open comment", "a.json", "", "{}\n/* a\n", "JSON 2"},
	{"second object", "a.json", "{}\n", "{}\n{}\n", "JSON 2"},
	{"broken JSON Lines", "data", "{}\n{}\n", "{}\n{}\n\n{\n{}\n", "JSON 4"},

	{"repair", "data", indented, shop, ""},
	{"emptied YAML", "data", shop, "", "YAML 1"},
	{"empty documents", "a.yml", shop, "---\n# a\n---\n~\n---\n", ""},
	{"block of text", "a.yml", "", "--- |\n  a\n", ""},
	{"tags", "a.yml", "", "a: !secret db\nb: !Sub ''\nc: !If\n- 1\nd: !!null\ne: !GetAZs\nf: '!x'\n", ""},
	{"properties with colons", "a.properties", "name: shop\nowner: web\n", "name: shop\nowner: web\nport=8080\n", ""},
	{"the same without an extension", "data", "", "name: shop\nowner: web\nport=8080\n", ""},
	{"properties with colons in values", "data", "a=Note: 1\nb=Note: 2\n", "a=Note: 1\nb=Note: 2\nc=3\n", ""},
	{"fields between colons", "group", "", "root:x:0:\nadm:x:4:\nweb:x:33:bob\n", ""},
	{"prose below a header", "notes", "", "owner: web\ncontact: bob\n\nCall us before you change this.\n", ""},
	{"placeholder between apostrophes", "a.yaml", "", "a: it's {{ if .A }}: b{{ end }} that's all\n", ""},
	{"Helm", "a.yaml", "", "{{- if .Values.web }}\n" + shop + "{{- end }}\n", ""},
	{"Helm after comments", "a.yaml", "# a\n", shop + "{{- end }}\n", ""},
	{"quotes in a placeholder", "a.yaml", "", `a: "{{ include "b" . }}"`, ""},
	{"consul-template", "data", "", shop + "{{ range ls \"a\" }}\n", ""},
	{"Jinja", "a.yml", "", "{% if a %}\n" + shop + "{% endif %}\n", ""},
	{"ERB", "a.yml", "", "<% if a %>\n" + shop + "<% end %>\n", ""},
	{"Maven", "a.yml", "", "version: @project.version@\n", ""},
	{"Terraform", "a.yml", "", shop + "${more}\nb: 1\n", ""},
	{"Ansible Vault", "a.yml", "", "$ANSIBLE_VAULT;1.1;AES256\n6162\n6364\n", ""},
	{"template by its name", "a.yml.tpl", shop, shop + "{{ end }}\n", ""},
	{"JSON template", "a.json", "", `{"a": ${A}}`, ""},
	{"comments", "appsettings.JSON", "", commented, ""},
	{"comma beside comments", "a.json", commented, "{\"a\": [1, /* b */ ], // c\n}", ""},
	{"comma after the last comment has gone", "a.json", "[1, // a\n]", "[1,\n]", ""},
	{"new members as comments", "a.json", "", `{"_comment":1,"_comment":2}`, ""},
	{"JSON Lines", "a.json", "", "{\"a\":1}\n{\"a\":2}\n", ""},
	{"JSON Lines by their name", "a.jsonl", "{}\n", "{}\n{}\n", ""},
	{"heading with equals signs", "a.md", "", "Install\n=======\n\n>>>>>>> quoted\n", ""},
	{"banner", "motd", "", "<<<<<<<<<<\n==========\n>>>>>>>>>>\n", ""},
	{"front matter", "page", "", "---\ntitle: a\ndate: b\n---\nSome text.\nMore: here\n", ""},
	{"patch", "a.patch", "", "from: a\nto: b\n+<<<<<<< a\n+=======\n+>>>>>>> b\n", ""},
	{"mail", "message", "From: a\nReply-To: b\n", "From: a\nReply-To: b\n\nHello,\nall is well.\n", ""},
	{"notes with a list", "notes", "", "TODO:\n- a\n- b\nOn call: c\n\nThank you.\n", ""},
	{"indented links", "notes", "", "links:\n\thttps://a.example\n", ""},
	{"indented labels", "notes", "", "Contacts:\n\tDay: a\n\tNight: b\n", ""},
	{"PEM", "tls", "", "-----BEGIN A-----\nProc-Type: 4\nDEK-Info: B\n\nAAAA\n-----END A-----\n", ""},
	{"PuTTY", "id", "", "PuTTY-User-Key-File-3: a\nEncryption: none\nPublic-Lines: 1\nAAAA\nB: 1\n", ""},
	{"Makefile", "ci/Makefile", "", "all: a\na: b\n\tcc b\n", ""},
	{"TOML", "data", "", "[\"a b\"]\nc = 1\n", ""},
	{"path as a setting", "tls/ca.pem", "/etc/old.pem", "/etc/ca.pem", ""},
	{"path as a new setting", "tls/ca.pem", "", "/etc/ca.pem", ""},
	{"path in a key with dots", "java.security.properties", "", "/etc/security.properties", ""},
	{"path after a path", "app/log.xml", "/etc/log.xml", "/opt/log.xml", ""},
	{"script after a command", "start", "java -jar a.jar --port=1", "start.sh", ""},
	{"shorter list of files", "files", "a.txt\nb.txt\n", "a.txt\n", ""},
	{"host in a list", "hosts.txt", "# hosts\ndb.example.sh\n", "db.example.sh\n", ""},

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
		"byte order mark":  func(s string) string { return "\ufeff" + s },
		"CRLF":             func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"CR":               func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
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

// This is the table of the manual.
func TestTheFormatFollowsFromNameAndContent(t *testing.T) {
	const brokenJSON = "{\"a\": 1,\n\"b\" 2}"
	olds := []string{"", "some prose", shop, indented, `{"a": 1}`, brokenJSON, strings.Repeat("a", MaxBytes+1)}
	for _, row := range []struct {
		key, value string
		want       string // the format of the alarm after each of olds
	}{
		{"a.json", stillIndented, "JSON JSON JSON JSON JSON JSON JSON"},
		{"a.yml", stillIndented, "YAML YAML YAML YAML YAML YAML YAML"},
		{"a.yaml", "one string", "YAML YAML YAML YAML YAML YAML YAML"},
		{"a.properties", stillIndented, "- - - - - - -"},
		{"a.properties", brokenJSON, "- - - - - - -"},
		{"a.properties", conflict, "text text text text text text text"},
		{"data", stillIndented, "YAML YAML YAML YAML JSON JSON YAML"},
		{"data", brokenJSON, "JSON JSON YAML YAML JSON JSON JSON"},
		{"data", "other prose", "- - YAML YAML JSON JSON -"},
		{"a.yml", "{{ if .A }}\n" + shop, "- - YAML - YAML - -"},
		{"a.json", `{"a": ${A}}`, "- - - - JSON - -"},
		{"a.json", commented, "- - - - JSON - -"},
	} {
		var got []string
		for _, old := range olds {
			format, _, _ := strings.Cut(verdict(row.key, old, row.value), " ")
			got = append(got, cmp.Or(format, "-"))
		}
		if got := strings.Join(got, " "); got != row.want {
			t.Errorf("%s with %q: got %s, want %s", row.key, row.value, got, row.want)
		}
	}
}

func TestUTF16(t *testing.T) {
	for _, order := range []utf.Endianness{utf.LittleEndian, utf.BigEndian} {
		encode := func(text string) string {
			value, err := utf.UTF16(order, utf.UseBOM).NewEncoder().String(text)
			if err != nil {
				t.Fatal(err)
			}
			return value
		}
		for _, e := range examples {
			if got := verdict(e.key, encode(e.old), encode(e.value)); got != e.want && utf8.ValidString(e.value) {
				t.Errorf("%s: got %q, want %q", e.name, got, e.want)
			}
		}
		if got := verdict("a.json", "{}", encode("{}")); got != "JSON 1" {
			t.Errorf("JSON that was in UTF-8: got %q, want an alarm", got)
		}
	}
}

func TestAPasswordIsNotQuoted(t *testing.T) {
	if err := Check("a.yml", nil, []byte("password: !s3cret")); err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("got %v, want an error without the password", err)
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
	tier.CI(t)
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
		{"comments", "{}", strings.Repeat("/*", MaxBytes/2), "JSON 1"},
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
	tier.CI(t)
	for _, e := range []struct{ key, first, entry, last, format string }{
		{"a.yml", "a:\n", "  k%d: 1\n", "  k0: 2\n", "YAML"},
		{"data", "a:\n", "  k%d: '{{ a }}'\n", " b: 2\nc: 3\n", "YAML"},
		{"data", "{\n", "\"k%d\": [1,], /* a */\n", `"k0": 2}`, "JSON"},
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

func TestAReencodedOrEmptiedValue(t *testing.T) {
	const utf16 = "\xff\xfe4\x000\x00\r\x00\n\x00"
	for _, tt := range []struct{ key, old, value, want string }{
		{"pool", "20", utf16, "it is UTF-16LE"},
		{"host", "db1", "\ufeffdb2", "it is UTF-8 with a byte order mark"},
		{"app.json", `{"pool":20}`, "\ufeff" + `{"pool":40}`, "byte order mark"},
		{"app.properties", "name=café", "name=caf\xe9", "it is 8-bit text"},
		{"appended", "a=1\nb=2\n", "a=1\nb=2\nc\x00=\x003\x00\r\x00\n\x00", "it is binary data"},
		{"unmarked", "20", utf16[2:], "it is binary data"},
		{"utf32", "20", "\xff\xfe\x00\x004\x00\x00\x00", "it is binary data"},
		{"app.yaml", "a: 1\nb: 2\n", "", "it is empty"},
		{"app", "a: 1\nb: 2\n", "\r\n", "it is empty"},

		{"new", "", utf16, ""},
		{"new.yaml", "", "", ""},
		{"flag", "on", "", ""},
		{"app.yaml", "a: 1\n", "# a: 1\n", ""},
		{"marked", "\ufeff20", "\ufeff40", ""},
		{"marked", "\ufeff20", utf16, ""},
		{"repaired", utf16, "40", ""},
		{"latin1", "caf\xe9", "th\xe9", ""},
		{"logo", "", "\x89PNG\r\n\x1a\n\x00", ""},
		{"logo", "GIF89a\x00", "\x89PNG\r\n\x1a\n\x00", ""},
		{"protobuf", "\x08\x01", "\x08\x00", ""},
		{"protobuf", "\x08\x01", "\x08\x96\x01", ""},
	} {
		err := Check(tt.key, []byte(tt.old), []byte(tt.value))
		if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("Check(%q, %q, %q) = %v, want %q", tt.key, tt.old, tt.value, err, tt.want)
		}
	}
}
