package wire

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

func TestTheLongestBatchFitsIntoAFrame(t *testing.T) {
	set := &placement.ReplicaSet{Nodes: slices.Repeat([]string{strings.Repeat("n", MaxNodeID)}, MaxReplicas)}
	rec := lockedRecord
	rec.Type, rec.Value = strings.Repeat("t", MaxType), make([]byte, MaxPartBytes/MaxParts-1)
	rec.Lock = &record.Lock{Session: strings.Repeat("s", record.MaxSession), Pending: versionOf(1)}
	part := &Request{Op: OpAccept, ReplicaSet: set, Key: "k", Record: rec, Parent: &someParent}
	request := requestFrame(nil, 1, &Request{Op: OpAcceptBatch, Parts: slices.Repeat([]*Request{part}, MaxParts)})
	stop := &Stop{Folder: strings.Repeat("f", MaxKey)}
	response := responseFrame(nil, 1, &Response{Status: OK, Parts: slices.Repeat([]Response{{Status: OK, Record: rec, Stop: stop}}, MaxParts)})
	if most := frameLimit(1); len(request) > most || len(response) > most {
		t.Errorf("the request takes %d bytes and the response %d, and a frame has up to %d", len(request), len(response), most)
	}
}

func TestThePartsOfAResponseAreChecked(t *testing.T) {
	for want, part := range map[error]Response{
		errTypeTooLong: {Status: OK, Record: record.Record{Version: versionOf(1), Type: strings.Repeat("t", MaxType+1)}},
		errMalformed:   {Status: OK, Parts: []Response{{Status: OK}}},
	} {
		body := frameBody(t, responseFrame(nil, 1, &Response{Status: OK, Parts: []Response{part}}), kindResponse, 1)
		if err := decodeResponse(body, false, testMax, replicaSets{}, new(Response)); !errors.Is(err, want) {
			t.Errorf("the part %+v is decoded with %v, want %v", part, err, want)
		}
	}
}
