package wire

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

// Programs of the next release have to read these bytes of version 12.
func TestCreatedKeepsItsFormat(t *testing.T) {
	const zeros = "\x00\x00\x00\x00\x00\x00\x00"
	var c codec
	c.record(&record.Record{Version: versionOf(1), Type: "t", Created: 6})
	if want := "\x00\x01" + zeros + "\x02" + zeros + "\x01\x80t\x01\x06" + zeros + "\x00\x00\x00\x00"; string(c.buf) != want {
		t.Errorf("a record is %q, want %q", c.buf, want)
	}
	c = codec{}
	c.vote(&Vote{Granted: true, Created: 6})
	if want := "\x11\x06" + zeros; string(c.buf) != want {
		t.Errorf("a vote is %q, want %q", c.buf, want)
	}
}
