package keyfile

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"ringkv/hashring/protocol/record"
)

// readAll returns the keys and values of a file, each with its line, and the error that ends it.
func readAll(in io.Reader) string { return drain(NewReader(in, 1000)) }

func drain(r *Reader) (got string) {
	for {
		rec, err := r.Next()
		if errors.Is(err, io.EOF) {
			return got
		}
		if err != nil {
			return got + fmt.Sprintf("%d: %v", r.Line(), err)
		}
		got += fmt.Sprintf("%d %s=%s ", r.Line(), rec.Key, rec.Value)
	}
}

func utf16LE(s string) (b string) {
	for _, c := range utf16.Encode([]rune("\ufeff" + s)) {
		b += string([]byte{byte(c), byte(c >> 8)})
	}
	return b
}

func zipped(s string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, s)
	_ = w.Close()
	return b.String()
}

func TestReader(t *testing.T) {
	const two = "{\"key\":\"a\",\"value\":\"}\\\"{\"}\n{\"key\":\"é\",\"value\":\"\\\\\"}\n"
	const both = `1 a=}"{ 2 é=\ `
	const consul = `[
	{
		"key": "a",
		"flags": 0,
		"value": "Yg==",
		"namespace": "default"
	},
	{
		"key": "c/",
		"flags": 1,
		"value": ""
	}
]
`
	long := strings.Repeat("x", 1000)
	for _, tt := range []struct{ name, file, want string }{
		{"empty", "", ""},
		{"lines", two, both},
		{"no line end", strings.TrimSpace(two), both},
		{"CRLF and empty lines", "\r\n" + strings.ReplaceAll(two, "\n", "\r\n \r\n"),
			`2 a=}"{ 4 é=\ `},
		{"byte order mark", "\ufeff" + two, both},
		{"cat of files with marks", "\ufeff" + two + "\ufeff\ufeff" + strings.TrimSpace(two) + "\ufeff[]",
			both + `3 a=}"{ 4 é=\ `},
		{"cat of Consul's exports", "\ufeff[]\r\n\ufeff" + consul, "3 a=b 9 c/= "},
		{"cat of PowerShell's files", utf16LE(two) + utf16LE(two), both + `3 a=}"{ 4 é=\ `},
		{"cat of two encodings", two + utf16LE(two), both + "3: another file begins here"},
		{"half a mark", two + "\xef\xbb", both + "3: want JSON"},
		{"a mark in a value", "{\"key\":\"a\",\"value\":\"\ufeff\"}", "1 a=\ufeff "},
		{"age", "age-encryption.org/v1\n", "1: read the file: it is encrypted with age"},
		{"PowerShell", utf16LE(two), both},
		{"jq", "{\n  \"key\": \"a\",\n  \"value\": \"b\"\n}\n{\n  \"key\": \"c\",\"value\":\"\"}",
			"1 a=b 5 c= "},
		{"consul kv export", consul, "2 a=b 8 c/= "},
		{"consul kv export of nothing", "[]", ""},
		{"one line of Consul's API", `[{"LockIndex":0,"Key":"a","Flags":0,"Value":null}]`, "1 a= "},
		{"jq -s", `[{"key":"a","value":"Yg==","version":"` + version.String() + `"}]`, "1 a=Yg== "},

		{"a table", two + "key,value\na,b\n", both + "3: want JSON"},
		{"a cut line", two + `{"key":"b`,
			both + `3: want JSON such as {"key":"a","value":"b"}: unexpected EOF`},
		{"a quote is missing", "{\"key\":\"a}\n" + two, "1: want JSON"},
		{"a bare value", "\n{\"key\":\"a\",\"value\":{\"b\":1}}", `2: "value" can't be an object`},
		{"a list of objects", `{"key":"a","value":[{},{"b":{}}]}`, `1: "value" can't be an array`},
		{"a brace is missing", `{"key":"a","value":"b"` + "\n" + strings.Repeat(two, 100),
			`1: want JSON such as {"key":"a","value":"b"}: invalid character '{'`},
		{"jq -s of an array", "[\n[\n{}]]", "2: this is an array within an array"},
		{"gzip", zipped(two), both},
		{"gzip of PowerShell's file", zipped(utf16LE(two)), both},
		{"two gzip files", zipped(two) + zipped(two), both + `3 a=}"{ 4 é=\ `},
		{"cut gzip", zipped(two)[:30], "1: read the file: its gzip data is cut off"},
		{"gzip twice", zipped(zipped(two)), "1: read the file: it is compressed with gzip a second"},
		{"zstd", "\x28\xb5\x2f\xfd\x00", "1: read the file: it is compressed with zstd"},
		{"tar", zipped("meta.json" + strings.Repeat("\x00", 248) + "ustar\x00"),
			"1: read the file: it is a tar archive"},
		{"UTF-16 without a mark", utf16LE(two)[2:], "1: read the file: it is binary, or UTF-16"},
		{"a cut array", consul[:strings.Index(consul, "\t{\n\t\t\"key\": \"c/")],
			"2 a=b 8: the file breaks off"},
		{"an array of plain values", `[{"key":"a","value":"b"}]`,
			"1: an array has its values in base64"},
		{"a long line", two + `{"key":"` + long + `"}`, both + "3: this line is longer"},
		{"long noise", long + long, "1: this line is longer"},
		{"Latin-1", "[{\"key\":\"caf\xe9\"}]", "1: this is not UTF-8"},
	} {
		for how, in := range map[string]io.Reader{"at once": strings.NewReader(tt.file),
			"byte by byte": iotest.OneByteReader(strings.NewReader(tt.file))} {
			got := readAll(in)
			if !strings.HasPrefix(got, tt.want) || (!strings.Contains(tt.want, ": ") && got != tt.want) {
				t.Errorf("%s, %s: read %q, want %q", tt.name, how, got, tt.want)
			}
		}
	}
	broken := io.MultiReader(strings.NewReader(two+strings.Repeat(" ", 300)),
		iotest.ErrReader(errors.New("bad disk")))
	if got := readAll(broken); got != both+"3: read the file: bad disk" {
		t.Errorf("on a bad disk: read %q", got)
	}
}

// Whatever jq makes of either export is read as it is meant, or refused before any of it counts.
func TestTextOrBase64(t *testing.T) {
	const inLines, inArray = "looks like an entry of `consul kv export`", "an array has its values in"
	const v = `,"version":"0000000000000001-0000000000000002"}`
	for file, want := range map[string]string{
		`{"key":"a","value":"true"}`:                                              "1 a=true ",
		`{"key":"a","value":"aGVsbG8="}`:                                          "1 a=aGVsbG8= ",
		`{"key":"a","value":"aGVsbG8=","flags":3}`:                                "1 a=aGVsbG8= ",
		`{"flags":null,"key":"a","value":"aGVsbG8="}`:                             "1 a=aGVsbG8= ",
		`{"key":"a","value":"true","flags":0}`:                                    "1 a=true ",
		`{"Key":"a","Value":"true"}`:                                              "1 a=true ",
		`{"flags":3,"key":"a","value":"aGVsbG8="` + v:                             "1 a=aGVsbG8= ",
		`{"key":"a","flags":0,"value_base64":"aGVsbG8="}`:                         "1 a=hello ",
		`{"key":"a/","flags":0,"value":""}`:                                       "1 a/= ",
		`[{"key":"a","value":"aGVsbG8="` + v + "]":                                "1 a=aGVsbG8= ",
		`[{"key":"a","value":"aGVsbG8="}]`:                                        "1 a=hello ",
		`[{"key":"a","value_base64":"aGVsbG8="}]`:                                 "1 a=hello ",
		`[{"key":"a","flags":0,"value":"////"}]`:                                  "1 a=\xff\xff\xff ",
		`[{"key":"a","value":"////"},{"key":"b","value":"YWJj"}]`:                 "1 a=\xff\xff\xff 1 b=abc ",
		`{"key":"a","flags":0,"value":"true"}{"key":"b","flags":0,"value":"x.y"}`: "1 a=true 1 b=x.y ",
		`{"flags":3,"key":"a","value":"true"}{"key":"b","value":"x"}`:             "1 a=true 1 b=x ",

		`{"key":"a","flags":0,"value":"aGVsbG8="}`:                                   inLines,
		`{"key":"a","flags":3,"value":"YWJj"}`:                                       inLines,
		`{"flags":3,"key":"a","value":"/w=="}`:                                       inLines,
		`{"key":"a","value":"aGVsbG8=","flags":0}`:                                   inLines,
		`{"Key":"a","Value":"aGVsbG8="}`:                                             inLines,
		`{"key":"a","flags":0,"value":"////"}`:                                       inLines,
		`{"key":"a","flags":0,"value":"////"}{"key":"b","flags":0,"value":"Yg=="}`:   inLines,
		`[{"key":"a","value":"true"}]`:                                               inArray,
		`[{"key":"a","value":"true"},{"key":"b","value":"db1.internal"}]`:            inArray,
		`[{"key":"a","flags":0,"value":"true"},{"key":"b","flags":0,"value":"x.y"}]`: inArray,
		`[{"key":"a","value":null}]`:                                                 "the value is null",
		`[{"key":"a","flags":0,"vaule":"Yg=="}]`:                                     `no "value"`,
	} {
		open := func() *Reader { return NewTextReader([]byte(file)) }
		s := NewSurvey(open, func(*record.Record) error { return nil })
		if (s.Err == nil && drain(open()) != want) ||
			(s.Err != nil && (s.Keys > 0 || !strings.Contains(s.Err.Error(), want))) {
			t.Errorf("%s reads as %q, with %d keys to store, want %q", file, drain(open()), s.Keys, want)
		}
	}
}

func TestSurveySuspectsBase64(t *testing.T) {
	const padded = `{"key":"a","value":"Yg=="}`
	for file, want := range map[string]string{
		padded: "likely",
		"{\n  \"key\": \"a\",\n  \"value\": \"/w==\"\n}":             "possibly",
		`{"key":"a","value":"/w=="}{"key":"b","value":"YWJj"}`:       "likely",
		padded + `{"key":"b/","value":""}{"key":"c","value":"////"}`: "likely",
		padded + `{"key":"b","value_base64":"eC55"}`:                 "likely",
		`{"key":"a","value":"YWJj"}{"key":"b","value":"eC55"}`:       "possibly",

		`{"key":"a","value":"text"}`:                                      "",
		`{"key":"a","value":""}`:                                          "",
		`{"key":"a","value":"YWJj"}{"key":"b","value":"true"}`:            "",
		padded + `{"key":"b","value":"db1.internal"}`:                     "",
		`{"key":"a","value":"Yg==","flags":3}`:                            "",
		`{"key":"a","value":"Yg==","type":"text/plain"}`:                  "",
		`{"key":"a","value":"Yg==","version":"` + version.String() + `"}`: "",
		`{"key":"a","value_base64":"WWc9PQ=="}`:                           "",
		`[{"key":"a","flags":0,"value":"WWc9PQ=="}]`:                      "",
	} {
		s := NewSurvey(func() *Reader { return NewTextReader([]byte(file)) },
			func(*record.Record) error { return nil })
		if s.Err != nil || s.LikelyBase64 != (want == "likely") || s.PossiblyBase64 != (want != "") {
			t.Errorf("%s: likely %v, possibly %v (%v), want %q", file, s.LikelyBase64, s.PossiblyBase64,
				s.Err, want)
		}
	}
}

// FuzzReader reads a file as a whole, byte by byte and from memory, and finds the same.
func FuzzReader(f *testing.F) {
	f.Add("\ufeff{\"key\":\"a\"}\r\n\n{\"key\":\"b\\\"}\"} ")
	f.Add(`[{"key":"a","flags":0,"value":"Yg=="},{}]`)
	f.Add(`{"key":"a","flags":0,"value":"true"}{"key":"b","value":{"c":[{}]}}`)
	f.Add(zipped(`[{"key":"a","value":"true"}]`))
	f.Fuzz(func(t *testing.T, file string) {
		whole := readAll(strings.NewReader(file))
		if text := []byte(file); IsPlain(text) && len(text) < tarOffset {
			if got := drain(NewTextReader(text)); got != whole {
				t.Fatalf("%q reads as %q, from memory as %q", file, whole, got)
			}
		}
		if piecemeal := readAll(iotest.OneByteReader(strings.NewReader(file))); piecemeal != whole {
			t.Fatalf("%q reads as %q, byte by byte as %q", file, whole, piecemeal)
		}
	})
}
