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

func TestVersion8GetsNothingOfBulkWrites(t *testing.T) {
	report := func(deleted int64) *SlotReport {
		return &SlotReport{Condition: &Condition{Growth: &Growth{Stops: []Stop{{Folder: "a/"}}, Deleted: deleted}}}
	}
	resp := Response{Status: OK, Stop: &Stop{Folder: "a/", Spared: true}, Report: report(7)}
	resp.inVersion(capability.StoppedFolders)
	if !bytes.Equal(responseFrame(nil, 1, &resp), responseFrame(nil, 1, &Response{Status: OK, Report: report(0)})) {
		t.Errorf("the response is %+v with %+v", resp, resp.Report.Condition.Growth)
	}
	req := &Request{Op: OpWrite, Bulk: true}
	if req.inVersion(capability.StoppedFolders).Bulk || !req.inVersion(capability.BulkWrites).Bulk {
		t.Error("want Bulk only from version 9 on")
	}
}

func TestSinceNeedsVersion9(t *testing.T) {
	req := &Request{Op: OpHandoff, ReplicaSet: someSet, Slot: 7}
	req.Since.HLC = 5
	for version, want := range map[int]uint64{capability.StoppedFolders: 0, capability.NewestFirst: 5} {
		var got Request
		body := requestFrame(nil, 1, req.inVersion(version))[headerSize+1+idSize:]
		if err := decodeRequest(body, false, testMax, replicaSets{}, &got); err != nil || got.Since.HLC != want {
			t.Errorf("in version %d, Since = %v, %v, want the HLC %d", version, got.Since, err, want)
		}
	}
}
