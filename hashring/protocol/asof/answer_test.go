package asof

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

var fullLine = Line{Key: "app/ü \"x\"", Version: record.Version{HLC: 1<<64 - 1, Writer: 2},
	Origin: record.Version{HLC: 3, Writer: 4}, Deleted: true, Expires: -5, Size: 300, Damaged: true, Dropped: true, Void: true,
	Lock: &record.Lock{Session: "s", Index: 6, Delete: true, Delay: time.Second, Until: 7,
		Pending: record.Version{HLC: 8, Writer: 9}},
	Type: []byte("text/\xff"), Flags: 1<<64 - 1, Created: 1 << 52, Value: bytes.Repeat([]byte{0, 0xff, '\n'}, 100)}

var answers = map[string]*Answer{
	"empty":          {},
	"shortest lines": {Lines: make([]Line, 30)},
	"full": {Next: &Place{"z", record.Version{HLC: 10}}, Since: time.Unix(11, 12).UTC(), Same: true,
		Late: map[int]time.Time{13: time.Unix(14, 0).UTC()}, Others: []int{15},
		Lines: []Line{fullLine, {Key: "b", Deleted: true}, {Key: "c", Damaged: true}, {Key: "d", Lock: &record.Lock{}}}},
}

func encode(t testing.TB, a *Answer) []byte {
	t.Helper()
	body, err := EncodeAnswer(a)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

func TestAnswersSurviveTheirEncoding(t *testing.T) {
	for field, value := range reflect.ValueOf(fullLine).Fields() {
		if value.IsZero() && field.Name != "Withheld" {
			t.Errorf("fullLine lacks %s, so the binary encoding may lack it, too", field.Name)
		}
	}
	for name, want := range answers {
		body := encode(t, want)
		got, err := ParseAnswer(body)
		clear(body) // the answer must not depend on it
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, err, want)
		}
	}
}

// Programs of different releases exchange these bytes.
func TestBinaryAnswerKeepsItsFormat(t *testing.T) {
	a := &Answer{Same: true, Lines: []Line{{Key: "k", Version: record.Version{HLC: 1, Writer: 2},
		Origin: record.Version{HLC: 3, Writer: 4}, Damaged: true, Expires: 5, Size: 6, Lock: &record.Lock{Index: 1},
		Type: []byte("t"), Flags: 7, Value: []byte("v")}}}
	const zeros = "\x00\x00\x00\x00\x00\x00\x00"
	const want = "ringkv past 1\n\x39" + `{"lines":null,"since":"0001-01-01T00:00:00Z","same":true}` + "\x01" +
		"\x0e\x01k\x01" + zeros + "\x02" + zeros + "\x03" + zeros + "\x04" + zeros + "\x05\x06\x0b" + `{"index":1}` +
		"\x01t\x07\x01v"
	if got := encode(t, a); string(got) != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	a.Lines[0].Dropped = true
	wantDropped := strings.Replace(strings.Replace(want, "\x39", "\x47", 1), "true}", `true,"dropped":[0]}`, 1)
	if got := encode(t, a); string(got) != wantDropped {
		t.Errorf("with a dropped value, got %q\nwant %q", got, wantDropped)
	}
}

func TestMalformedAnswersAreRefused(t *testing.T) {
	body := encode(t, answers["full"])
	for n := range body {
		if _, err := ParseAnswer(body[:n]); err == nil {
			t.Errorf("the first %d of %d bytes pass for an answer", n, len(body))
		}
	}
	const start = binaryMagic + "\x02{}"
	line := make([]byte, minLineBytes)
	if _, err := ParseAnswer(slices.Concat([]byte(start+"\x01"), line)); err != nil {
		t.Fatalf("the shortest line: %v", err)
	}
	for name, bad := range map[string][]byte{
		"a byte too many":       append(body, 0),
		"an unknown flag":       slices.Concat([]byte(start+"\x01\x40"), line[1:]),
		"more lines than bytes": slices.Concat([]byte(start+"\xff\xff\xff\xff\xff\xff\xff\x7f"), line),
		"dropped, but no line":  []byte(binaryMagic + "\x0f" + `{"dropped":[0]}` + "\x00"),
		"dropped, but whole":    slices.Concat([]byte(binaryMagic+"\x0f"+`{"dropped":[0]}`+"\x01"), line),
		"a head that is junk":   []byte(binaryMagic + "\x01{\x00"),
		"another version":       []byte("ringkv past 2\n\x02{}\x00"),
	} {
		if _, err := ParseAnswer(bad); err == nil {
			t.Errorf("%s passes for an answer", name)
		}
	}
}

func FuzzParseAnswer(f *testing.F) {
	for _, a := range answers {
		f.Add(bytes.TrimPrefix(encode(f, a), []byte(binaryMagic)))
	}
	f.Fuzz(func(t *testing.T, rest []byte) {
		a, err := ParseAnswer(append([]byte(binaryMagic), rest...))
		if err != nil {
			return
		}
		if len(a.Lines)*minLineBytes > len(rest) {
			t.Errorf("%d bytes make %d lines", len(rest), len(a.Lines))
		}
		body, err := EncodeAnswer(a)
		if err != nil { // encoding/json reads some time zones that it doesn't write
			return
		}
		again, err := ParseAnswer(body)
		if err != nil || !reflect.DeepEqual(again.Lines, a.Lines) || !bytes.Equal(encode(t, again), body) {
			t.Errorf("ParseAnswer(%q) = %+v, and then %+v, %v", rest, a, again, err)
		}
	})
}
