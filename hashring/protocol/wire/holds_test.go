package wire

import (
	"reflect"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

func TestTheMembersOfSnapshotsTravel(t *testing.T) {
	v := record.Version{HLC: 5, Writer: 1}
	for _, want := range []Request{
		{Op: OpList, Limit: 1, List: ListOptions{Hold: time.Second, Holder: 7, Ages: true}, Ballot: v},
		{Op: OpList, Limit: 1, List: ListOptions{Holder: 7, Deleting: true}},
		{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: v, Reading: true},
	} {
		var got Request
		err := decodeRequest(requestFrame(nil, 1, &want)[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
	want := Ages{Records: time.Second, Deletion: NoDeletion, Newest: v}
	frame := responseFrame(nil, 1, &Response{Status: OK, Report: &SlotReport{Cursor: Cursor{1, 2}, Ages: &want}})
	var got Response
	if err := decodeResponse(frame[headerSize+1+idSize:], false, testMax, replicaSets{}, &got); err != nil || *got.Report.Ages != want {
		t.Errorf("got %+v, %v, want %+v", got.Report, err, want)
	}
}
