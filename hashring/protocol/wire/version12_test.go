package wire

import (
	"reflect"
	"testing"

	"ringkv/hashring/protocol/record"
)

func TestGatewaysMayAmendHistory(t *testing.T) {
	v, w := record.Version{HLC: 5, Writer: 1}, record.Version{HLC: 6, Writer: 2}
	for _, want := range []Request{
		{Op: OpVoid, ReplicaSet: someSet, Key: "key", Ballot: v, Base: w},
		{Op: OpAmend, ReplicaSet: someSet, Key: "key", Record: record.Record{Key: "key", Version: v, Derived: true, Value: []byte("v")}},
	} {
		var got Request
		err := decodeRequest(requestFrame(nil, 1, &want)[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
		if err != nil || !reflect.DeepEqual(got, want) || !want.Op.ofGateways() {
			t.Errorf("got %+v, %v, want %+v from a gateway", got, err, want)
		}
	}
}

func TestAReadMayNameUnneededValues(t *testing.T) {
	v := record.Version{HLC: 5, Writer: 1}
	for _, want := range []Request{
		{Op: OpRead, ReplicaSet: someSet, Key: "key", Unneeded: Unneeded{Version: v, Large: true}},
		{Op: OpRead, ReplicaSet: someSet, Key: "key", Ballot: v, Unneeded: Unneeded{Unlike: 200}},
		{Op: OpRead, ReplicaSet: someSet, Key: "key", HeadOnly: true, AsksAge: true},
		{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: v, Intent: true, Unneeded: Unneeded{Version: v}},
	} {
		var got Request
		err := decodeRequest(requestFrame(nil, 1, &want)[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

func TestAResponseMayTellOfADeletionAndOfItsAge(t *testing.T) {
	for _, want := range []Response{{Status: OK, Deleting: true}, {Status: lastStatus, Deleting: true, DiskFull: true},
		{Status: OK, IsOld: true}, {Status: OK, IsOld: true, Deleting: true}} {
		var out batch
		var got Response
		out.response(1, &want)
		err := decodeResponse(out.buf[headerSize+1+idSize:], false, testMax, replicaSets{}, &got)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}
