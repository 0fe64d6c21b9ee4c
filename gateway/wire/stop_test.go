package wire

import (
	"bytes"
	"testing"

	"ringkv/hashring/capability"
)

func TestOlderCallersGetNoStops(t *testing.T) {
	want := responseFrame(nil, 1, &Response{Status: OK, Report: &SlotReport{Condition: new(Condition)}})
	for version := ConditionVersion; version <= capability.StoppedFolders; version++ {
		condition := &Condition{Growth: new(Growth)}
		resp := Response{Status: OK, Stop: &Stop{Folder: "a/"}, Report: &SlotReport{Condition: condition}}
		resp.inVersion(version)
		if same := bytes.Equal(responseFrame(nil, 1, &resp), want); same != (version < capability.StoppedFolders) {
			t.Errorf("version %d gets the bytes of version 7: %v", version, same)
		}
		if condition.Growth == nil {
			t.Errorf("version %d has changed the node's own condition", version)
		}
	}
}
