package wire

import (
	"errors"
	"testing"
)

func TestAMalformedScanOrOutlineIsRejected(t *testing.T) {
	if err := (&Request{Op: OpScan}).check(testMax); !errors.Is(err, errScan) {
		t.Errorf("a scan without options: %v, want %v", err, errScan)
	}
	for name, p := range map[string]*SlotReport{
		"a negative count":     {Ranges: []Range{{Records: -1}}},
		"a negative size":      {Ranges: []Range{{Bytes: -1}}},
		"the node's condition": {Ranges: []Range{{}}, Condition: new(Condition)},
	} {
		if err := p.check(testMax); !errors.Is(err, errRanges) {
			t.Errorf("an outline with %s: %v, want %v", name, err, errRanges)
		}
	}
}
