package plan

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

func TestARangeSurvivesItsText(t *testing.T) {
	const run = 0xab
	own := []record.Version{{HLC: 20, Writer: 1<<32 | run}, {HLC: 10, Writer: 2<<32 | run}, {HLC: 30, Writer: 7}}
	others := []record.Version{{HLC: 15, Writer: 1 << 32}, {HLC: 9, Writer: 2<<32 | run}, {HLC: 31, Writer: 7}}
	written := VersionRange{run: run}
	for n, next := range own {
		written.extend(next, true)
		var read VersionRange
		if err := read.Parse(written.String()); err != nil || read.String() != written.String() {
			t.Fatalf("Parse(%q) gives %q (%v)", &written, &read, err)
		}
		for want, versions := range map[bool][]record.Version{true: own[:n+1], false: others} {
			for _, v := range versions {
				if got, err := read.Select(v, true, new(WriteCounts)); got != want || err != nil {
					t.Errorf("%q selects %v: %t (%v), want %t", &read, v, got, err, want)
				}
			}
		}
	}
	text := written.String()
	if err := new(VersionRange).Parse(text[:len(text)-len(",deletes:1")]); err == nil {
		t.Error("Parse takes a text that is cut off")
	}
}
