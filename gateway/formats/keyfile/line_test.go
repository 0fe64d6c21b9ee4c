package keyfile

import (
	"bytes"
	"math"
	"reflect"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
)

var version = record.Version{HLC: 1, Writer: 2}

// lines are what AppendLine writes.
var lines = []struct {
	record record.Record
	line   string
}{
	{record.Record{Key: "a", Value: []byte{}}, `{"key":"a","value":""}`},
	{record.Record{Key: " a//é ", Value: []byte("\"\\\t\r\n/")},
		`{"key":" a//é ","value":"\"\\\t\r\n/"}`},
	{record.Record{Key: "\xff", Value: []byte{0}, Type: "\x01"},
		`{"key_base64":"/w==","value_base64":"AA==","type_base64":"AQ=="}`},
	{record.Record{Key: "k", Value: []byte("v"), Type: "text/plain", Flags: math.MaxUint64,
		Expires: 1766000000, Version: version},
		`{"key":"k","value":"v","type":"text/plain","flags":18446744073709551615,` +
			`"expires":1766000000,"version":"0000000000000001-0000000000000002"}`},
}

func TestLines(t *testing.T) {
	for _, tt := range lines {
		if got := string(AppendLine(nil, tt.record)); got != tt.line+"\n" {
			t.Errorf("AppendLine = %s, want %s", got, tt.line)
		}
		got, err := ParseLine([]byte(tt.line))
		if err != nil || !reflect.DeepEqual(got, tt.record) {
			t.Errorf("ParseLine(%s) = %+v, %v, want %+v", tt.line, got, err, tt.record)
		}
	}
	stored := record.Record{Key: "k", Version: record.Version{HLC: 9}, Origin: version}
	if got, err := ParseLine(AppendLine(nil, stored)); err != nil || got.Version != version {
		t.Errorf("version = %v (%v), want %v, by which clients know the value", got.Version, err,
			version)
	}
}

// What people and their tools make of a line means the same.
func TestEditedLines(t *testing.T) {
	want := record.Record{Key: "aé/😀", Value: []byte("1\b"), Flags: 3, Expires: 7}
	for _, line := range []string{
		`{"key":"aé/😀","value":"1\b","flags":3,"expires":7}`,
		"\t{ \"expires\" : 7 ,\r\n \"flags\":3,\"value\" : \"1\\u0008\" , \"key\":\"aé/😀\"\n}\r\n ",
		`{"value_base64":"MQg=","key":"a\u00e9\/\uD83D\uDE00","flags":3,"expires":7,"type":null}`,
		`{"key_base64":"YcOpL\/CfmIA=","v\u0061lue":"1\b","flags":3,"expires":7,"type":""}`,
	} {
		got, err := ParseLine([]byte(line))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("ParseLine(%s) = %+v, %v, want %+v", line, got, err, want)
		}
	}
}

func TestBadLines(t *testing.T) {
	for line, want := range map[string]string{
		"":                               `want JSON such as {"key":"a","value":"b"}`,
		`key,value`:                      `want JSON`,
		`["a"]`:                          `want JSON such as {"key":"a","value":"b"}, and no array`,
		`{"key":"a"}`:                    `no "value"`,
		`{"key":"a","flags":3}`:          `no "value"`,
		`{"key":"a","value":{"port":1}}`: `can't be an object: a value is text`,
		`{"key":"a","flags":18446744073709552000,"value":""}`: `jq may round`,
		`{"LockIndex":0,"Key":"a","Flags":0,"Value":"Yg=="}`:  `keep such entries in an array`,
		`{}`:                       `no "key"`,
		`{"value":"a"}`:            `no "key"`,
		`{"key":"a","value":null}`: `the value is null`,
		`{"key":"a","value":"b","value_base64":"Yg=="}`: `there twice, with and without _base64`,
		`{"key":"a","key_base64":"YQ==","value":"b"}`:   `there twice, with and without _base64`,
		`{"key":"a"`:                      `unexpected EOF`,
		`{"key":"a","value":"b`:           `unexpected EOF`,
		`{"key":"a" "value":"b"}`:         `want JSON`,
		`{"key":"a","value":"b",}`:        `want JSON`,
		`{"key":"a"}{"key":"b"}`:          `more behind the object: "{\"key\":\"b\"}"`,
		`{"key":"a","vaule":"b"}`:         `unknown field "vaule"`,
		`{"key":"a","value":5}`:           `"value" can't be a number`,
		`{"key":"a","flags":"1"}`:         `"flags" can't be a string`,
		`{"key":"a","flags":1.5}`:         `"flags" can't be a number 1.5`,
		`{"key":"a","value_base64":"?"}`:  `illegal base64`,
		`{"key":"a","version":"1"}`:       `not a version`,
		"{\"key\":\"caf\xe9\"}":           `save the file as UTF-8`,
		`{"key":"a\ud800b"}`:              `half a character`,
		`{"key":"\ufffd \ud800 \udc00 "}`: `half a character`,
	} {
		if _, err := ParseLine([]byte(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseLine(%s) = %v, want %q", line, err, want)
		}
	}
}

// FuzzParseLine reads what was read and written again, and compares the fast way with the other.
func FuzzParseLine(f *testing.F) {
	for _, tt := range lines {
		f.Add([]byte(tt.line))
	}
	f.Add([]byte(" {\"value\" : \"\\u00e9\\\\\", \"key\": \"a\" , \"flags\":100}\r\n"))
	f.Add([]byte(`{"key":"a","flags":3,"value":"true"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r, err := ParseLine(line)
		if err != nil {
			return
		}
		any, _, err := parseAny(line, false)
		again, aerr := ParseLine(AppendLine(nil, r))
		for _, other := range []record.Record{any, again} {
			if len(r.Value) == 0 {
				r.Value, other.Value = nil, nil
			}
			if err != nil || aerr != nil || !reflect.DeepEqual(other, r) {
				t.Fatalf("%q reads as %+v, and as %+v (%v, %v)", line, r, other, err, aerr)
			}
		}
	})
}

// Vault's values are binary.
func TestBinaryValuesAreReadTheFastWay(t *testing.T) {
	for _, value := range [][]byte{{0, 0xff, 1}, []byte("text"), {}} {
		line := AppendLine(nil, record.Record{Key: "a", Value: value, Version: version})
		got, found, ok := parsePlain(line)
		_, want, err := parseAny(line, false)
		if !ok || !bytes.Equal(got.Value, value) || found != want || err != nil {
			t.Errorf("parsePlain(%s) = %q, %v, %t, want the evidence %v (%v)", line, got.Value, found, ok, want, err)
		}
	}
}

func BenchmarkParseLine(b *testing.B) {
	line := AppendLine(nil, record.Record{Key: "app/config/000001", Version: version,
		Value: bytes.Repeat([]byte{'v'}, 100)})
	for b.Loop() {
		if _, err := ParseLine(line); err != nil {
			b.Fatal(err)
		}
	}
}
