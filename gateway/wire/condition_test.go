package wire

import (
	"bytes"
	"testing"
)

// A caller of version 5 takes the bit in the status for a failure, and ends the connection at an unknown flag.
func TestOlderCallersGetNothingOfVersion6(t *testing.T) {
	encode := func(resp Response) []byte {
		var c codec
		c.response(&resp)
		return c.buf
	}
	want := encode(Response{Status: OK, Report: &SlotReport{Node: "n1", DiskFull: true}})
	for version := oldestVersion; version <= ConditionVersion; version++ {
		resp := Response{Status: OK, DiskFull: true, Report: &SlotReport{Node: "n1", DiskFull: true, Condition: new(Condition)}}
		resp.inVersion(version)
		if same := bytes.Equal(encode(resp), want); same != (version < ConditionVersion) {
			t.Errorf("version %d gets the bytes of version 5: %v", version, same)
		}
	}
}
