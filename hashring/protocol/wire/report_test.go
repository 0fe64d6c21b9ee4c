package wire

import (
	"reflect"
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

func somePulled() *SlotReport {
	return &SlotReport{
		Node:      "b/disk",
		InSync:    someSet,
		Fence:     record.Version{HLC: 3, Writer: 1},
		Watermark: record.Version{HLC: 2, Writer: 1},
		Damaged:   []string{"damaged"},
		Slots: []SlotStatus{{Slot: 1023, InSync: 7, Current: true,
			Watermark: record.Version{HLC: 5, Writer: 6}, Digest: 77}, {Slot: 1024}},
		Holds:    []SlotHold{{Slot: 4095, Promised: 9, Since: 7, Whole: true}, {Slot: 3}},
		Promised: []*placement.ReplicaSet{someSet, {Epoch: 9, Nodes: []string{"d/1"}}},
		Records: []record.Record{
			{Key: "a", Version: record.Version{HLC: 5, Writer: 6}, Type: "text/plain",
				Value: []byte("value")},
			{Key: "b", Version: record.Version{HLC: 7, Writer: 8}, Deleted: true, Derived: true,
				Origin: record.Version{HLC: 6}, Ballot: record.Version{HLC: 9}, Value: []byte{}},
			{Key: "c", Ballot: record.Version{HLC: 9}, Value: []byte{}},
		},
		More: true,
		Sums: []uint64{1 << 63, 0, 7},
	}
}

func TestPullRoundTrip(t *testing.T) {
	for name, req := range map[string]*Request{
		"one key": {Op: OpHandoff, ReplicaSet: someSet, Key: "k"},
		"a page": {Op: OpHandoff, ReplicaSet: someSet, Slot: 1023,
			After: strings.Repeat("k", MaxKey), HeadOnly: true},
		"unless": {Op: OpHandoff, ReplicaSet: someSet, Slot: 1023, HeadOnly: true,
			Digest: 1 << 63},
		"fetch": {Op: OpCopy, ReplicaSet: someSet, Slot: 7,
			Keys: []string{"a", strings.Repeat("k", MaxKey), "\xff"}},
	} {
		if err := req.check(testMax); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var got Request
		body := requestFrame(nil, 1, req)[headerSize+1+idSize:]
		if err := decodeRequest(body, false, testMax, make(replicaSets), &got); err != nil ||
			!reflect.DeepEqual(&got, req) {
			t.Errorf("%s came as %+v, %v, want %+v", name, got, err, req)
		}
	}
	same := somePulled()
	same.Same, same.More = true, false
	for name, p := range map[string]*SlotReport{"all": somePulled(), "same": same,
		"nothing": {Promised: []*placement.ReplicaSet{}}} {
		want := &Response{Status: OK, Report: p}
		var got Response
		body := responseFrame(nil, 1, want)[headerSize+1+idSize:]
		if err := decodeResponse(body, false, testMax, make(replicaSets), &got); err != nil ||
			!reflect.DeepEqual(&got, want) {
			t.Errorf("%s came as %+v, %v, want %+v", name, got.Report, err, p)
		}
	}
}

func TestPulledIsBounded(t *testing.T) {
	one := record.Record{Key: "k", Version: record.Version{HLC: 1}}
	for name, change := range map[string]func(*SlotReport){
		"too many records": func(p *SlotReport) { p.Records = make([]record.Record, MaxList+1) },
		"too long history": func(p *SlotReport) {
			p.Promised = make([]*placement.ReplicaSet, MaxHistory+1)
		},
		"no replica set": func(p *SlotReport) { p.Promised[0] = nil },
		"a value too large": func(p *SlotReport) {
			one.Value = make([]byte, testMax+1)
			p.Records[0] = one
		},
		"a record unkeyed": func(p *SlotReport) { p.Records[0].Key = "" },
		"a key too long": func(p *SlotReport) {
			p.Records[0].Key = strings.Repeat("k", MaxKey+1)
		},
		"an empty page":   func(p *SlotReport) { p.Records = nil },
		"an endless name": func(p *SlotReport) { p.Node = strings.Repeat("n", MaxNodeID+1) },
		"never written":   func(p *SlotReport) { p.Records[0].Version = record.Version{} },
	} {
		p := somePulled()
		change(p)
		var got Response
		body := responseFrame(nil, 1, &Response{Status: OK, Report: p})[headerSize+1+idSize:]
		if err := decodeResponse(body, false, testMax, make(replicaSets), &got); err == nil {
			t.Errorf("%s was taken: %+v", name, got.Report)
		}
	}
	body := responseFrame(nil, 1, &Response{Status: OK, Report: somePulled()})[headerSize+1+idSize:]
	for end := range body {
		var got Response
		if err := decodeResponse(body[:end], false, testMax, make(replicaSets), &got); err == nil {
			t.Errorf("the first %d of %d bytes were taken", end, len(body))
		}
	}
}
