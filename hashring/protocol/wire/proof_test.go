package wire

import (
	"reflect"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

func TestProofsAndSizesArrive(t *testing.T) {
	sent := &SlotReport{Proofs: []Proof{{time.Second, []int{1, 4095}}, {time.Hour, []int{2}}},
		Records: []record.Record{{Key: "a", Version: record.Version{HLC: 1}, Omitted: 64 << 20}}}
	var c codec
	c.response(&Response{Status: OK, Report: sent})
	var got Response
	if err := decodeResponse(c.buf, false, 1, nil, &got); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got.Report.Proofs, sent.Proofs) || got.Report.Records[0].Size() != 64<<20 {
		t.Errorf("%+v arrives as %+v", sent, got.Report)
	}
}

func TestPollsOfFeedsArrive(t *testing.T) {
	if (&Request{Op: OpFeeds}).check(testMax) == nil {
		t.Error("a poll without options may be sent")
	}
	var c codec
	var req Request
	sent := Request{Op: OpFeeds, Poll: &Poll{Feeds: []Cursor{{1, 2}, {}, {3, 4}}}}
	c.request(&sent)
	if err := decodeRequest(c.buf, false, 1, nil, &req); err != nil || !reflect.DeepEqual(req, sent) {
		t.Errorf("%+v arrives as %+v, %v", sent, req, err)
	}
	for _, moved := range [][]int{{}, {0}, {1, MaxFeeds - 1}} {
		var c codec
		var got Response
		c.response(&Response{Status: OK, Report: &SlotReport{Moved: moved, Epoch: 7}})
		err := decodeResponse(c.buf, false, 1, nil, &got)
		if err != nil || !reflect.DeepEqual(got.Report.Moved, moved) || got.Report.Epoch != 7 {
			t.Errorf("%v arrives as %+v, %v", moved, got.Report, err)
		}
	}
}
