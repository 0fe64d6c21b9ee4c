package placement

import (
	"bytes"
	"testing"
	"time"
)

// Programs of 0.13 reject a later format, and would serve a closed cluster if they could read its placement.
func TestOnlyAClosedDocumentHasALaterFormat(t *testing.T) {
	first, err := First([]Node{{ID: "a", Weight: 1}}, 1, "")
	if err != nil {
		t.Fatal(err)
	}
	first.Closed = true
	at := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	opened, err := Open(first, at)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		before *Document
		format string
	}{{first, `{"format":2,`}, {opened, `{"format":1,`}} {
		next, err := Next(c.before, []Node{{ID: "a", Weight: 2}}, "")
		if err != nil {
			t.Fatal(err)
		}
		text, err := next.Encode()
		if err != nil || !bytes.HasPrefix(text, []byte(c.format)) {
			t.Fatalf("Encode() = %s, %v, want it to begin with %s", text, err, c.format)
		}
		got, err := Parse(text)
		if err != nil || got.Closed != c.before.Closed || !got.Opened.Equal(c.before.Opened) {
			t.Errorf("Parse(%s) = %+v, %v, want the state of %+v", text, got, err, c.before)
		}
	}
}
