package wire

import (
	"io"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/hashring/placement"
)

// Programs that speak version 3 are in use, and an upgrade runs old and new ones side by side. So
// these are the bytes that travel, as a released program wrote them. Change none: other bytes need
// a new version of the protocol. Only the range of versions that a program offers has grown.

const (
	helloV3 = "GET /wire HTTP/1.1\r\nHost: a:1\r\nUser-Agent: ringkv\r\nConnection: Upgrade\r\n" +
		"Ringkv-Cluster: ringkv-node\r\n"
	helloLargeV3 = "Ringkv-Large: true\r\n"
	helloEndV3   = "Ringkv-Max-Value: 1048576\r\nRingkv-Node: n1\r\nRingkv-Replicas: 3\r\n" +
		"Ringkv-Versions: 3-3\r\nUpgrade: ringkv\r\n\r\n"
	welcomeV3 = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ringkv\r\n" +
		"Ringkv-Versions: 3\r\nRingkv-Max-Value: 1048576\r\n\r\n"

	refusalV3 = "HTTP/1.1 421 Misdirected Request\r\nCache-Control: no-store\r\n" +
		"Connection: close\r\nContent-Type: application/problem+json\r\nRingkv-Versions: 3-11\r\n" +
		"Date: Sat, 01 Jan 2000 00:00:00 GMT\r\nContent-Length: 160\r\n\r\n" +
		`{"success":false,"error":"refused","title":"Not a connection for this node",` +
		`"status":421,"detail":"this is node n2, not n1","outcome":"none","retryable":false}` + "\n"

	pingV3    = "\x01\x00\x00\x00\xa5\xa0-A\x03"
	pongV3    = "\x01\x00\x00\x00N\xc4\xe7\x95\x04"
	leavingV3 = "\x01\x00\x00\x00MG\x8cg\x05"

	// largeV3 begins the frame of a write, and is followed by the value.
	largeV3 = "K\x10\x00\x00\x13\xdeU\x0d\x01\x01\x00\x00\x00\x00\x00\x00\x00\x07\x00\x12\x00" +
		"\x07\x00\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x00\x00\x00\x00\x00" +
		"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00" +
		"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x10\x00\x00"
	// askLargeV3 is the answer to a read that has to be asked for on the connection for large ones.
	askLargeV3 = "\x0f\x00\x00\x00\x91\xa8\xae\x9c\x02\x01\x00\x00\x00\x00\x00\x00\x00\x0b\x00" +
		"\x00\x00\x00\x00"
)

// fullRecord has all that a record may have.
var fullRecord = record.Record{Key: "key", Version: record.Version{HLC: 1, Writer: 2},
	Origin: record.Version{HLC: 3, Writer: 4}, Ballot: record.Version{HLC: 5, Writer: 6},
	Derived: true, Flags: 7, Expires: 8, Type: "text/plain", Value: []byte("value")}

// exchangesV3 has each kind of request, and an answer to it.
var exchangesV3 = []struct {
	name     string
	request  Request
	asked    string
	response Response
	answered string
}{
	{"read", Request{Op: OpRead, ReplicaSet: someSet, Key: "key", HeadOnly: true},
		"$\x00\x00\x00?\x11\xf6)\x01\x01\x00\x00\x00\x00\x00\x00\x00\x01\x01\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key",
		Response{Status: OK, Record: fullRecord, Accepted: true, CaughtUp: true},
		"e\x00\x00\x00\x892\x00\xcd\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x89\x00\x00\x00\x00" +
			">\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00" +
			"\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00" +
			"\x06\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00" +
			"\x00\x00\x00\x00\x0a\x00text/plain\x05\x00\x00\x00value"},
	{"write", Request{Op: OpWrite, ReplicaSet: someSet, Key: "key", Record: fullRecord,
		Base: record.Version{HLC: 9, Writer: 10}, AskedFirst: true},
		"\x8a\x00\x00\x00\x86\x157[\x01\x01\x00\x00\x00\x00\x00\x00\x00\x02\x04\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x09\x00\x00\x00\x00\x00" +
			"\x00\x00\x0a\x00\x00\x00\x00\x00\x00\x00>\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00" +
			"\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\x00\x00\x00\x00\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x00\x0a\x00text/plain\x05\x00" +
			"\x00\x00value",
		Response{Status: Rejected, Version: record.Version{HLC: 11, Writer: 12},
			EverHeld: HeldNever},
		"\x1f\x00\x00\x00n\x1d\x9c\xb1\x02\x01\x00\x00\x00\x00\x00\x00\x00\x03B\x00\x00\x00\x00" +
			"\x0b\x00\x00\x00\x00\x00\x00\x00\x0c\x00\x00\x00\x00\x00\x00\x00"},
	{"write back", Request{Op: OpWriteBack, ReplicaSet: someSet, Key: "key",
		Record: record.Record{Key: "key", Version: record.Version{HLC: 1}, Deleted: true,
			Value: []byte{}}},
		"K\x00\x00\x00\xbf\xb0g\xee\x01\x01\x00\x00\x00\x00\x00\x00\x00\x03\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x00\x00\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00",
		Response{Status: OldEpoch, Detail: "why",
			ReplicaSet: &placement.ReplicaSet{Epoch: 8, Nodes: []string{"n4"}}},
		"\x1e\x00\x00\x00\xcbvw}\x02\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x0c\x00\x08\x00" +
			"\x00\x00\x00\x00\x00\x00\x01\x02n4\x03\x00why"},
	{"handoff of a key", Request{Op: OpHandoff, ReplicaSet: someSet, Key: "key"},
		"(\x00\x00\x00\xb6%\xb6\xb3\x01\x01\x00\x00\x00\x00\x00\x00\x00\x04\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x00\x00\x00\x00",
		Response{Status: OK, Report: &SlotReport{Node: "n1/disk", InSync: someSet,
			Fence: record.Version{HLC: 1, Writer: 2}, Watermark: record.Version{HLC: 3, Writer: 4},
			Promised: []*placement.ReplicaSet{{Epoch: 9, Nodes: []string{"n5"}}},
			Records:  []record.Record{fullRecord}, More: true, Damaged: []string{"bad"}}},
		"\xc0\x00\x00\x00\x8a\xb1\xa5<\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x04\x00\x00\x00" +
			"\x00\x05\x07\x00n1/disk\x12\x00\x07\x00\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2" +
			"\x02n3\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00" +
			"\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x01\x0c\x00\x09\x00\x00\x00" +
			"\x00\x00\x00\x00\x01\x02n5\x01\x00\x03\x00key>\x01\x00\x00\x00\x00\x00\x00\x00\x02" +
			"\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00" +
			"\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\x00\x00\x00\x00\x00\x07" +
			"\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x00\x0a\x00text/plain\x05" +
			"\x00\x00\x00value\x01\x00\x03\x00bad"},
	{"handoff of a slot", Request{Op: OpHandoff, ReplicaSet: someSet, Slot: 4095, After: "key",
		Digest: 13},
		"0\x00\x00\x00\xd0\xdd\xcbx\x01\x01\x00\x00\x00\x00\x00\x00\x00\x04\x02\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x00\x00\xff\x0f\x03\x00key\x0d\x00" +
			"\x00\x00\x00\x00\x00\x00",
		Response{Status: OK, Report: &SlotReport{Same: true, Promised: []*placement.ReplicaSet{}}},
		"7\x00\x00\x00\xfa[\xdb\xa6\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x04\x00\x00\x00\x00" +
			"\x02\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"},
	{"prepare", Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key",
		Ballot: record.Version{HLC: 14, Writer: 15}, Base: record.Version{HLC: 16, Writer: 17}},
		"D\x00\x00\x00\xc5\x9eS\xaf\x01\x01\x00\x00\x00\x00\x00\x00\x00\x05\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x0e\x00\x00\x00\x00\x00" +
			"\x00\x00\x0f\x00\x00\x00\x00\x00\x00\x00\x10\x00\x00\x00\x00\x00\x00\x00\x11\x00" +
			"\x00\x00\x00\x00\x00\x00",
		Response{Status: OK, Collected: true},
		"\x0f\x00\x00\x00\x9eq\x06\xa8\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x10\x00\x00\x00" +
			"\x00"},
	{"accept", Request{Op: OpAccept, ReplicaSet: someSet, Key: "key", Record: fullRecord},
		"\x8a\x00\x00\x00\x83\xf2\xf0\x5c\x01\x01\x00\x00\x00\x00\x00\x00\x00\x06\x00\x12\x00" +
			"\x07\x00\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00>\x01\x00\x00\x00\x00\x00\x00\x00" +
			"\x02\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00" +
			"\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\x00\x00\x00\x00\x00" +
			"\x07\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x00\x0a\x00text/plain" +
			"\x05\x00\x00\x00value",
		Response{Status: Rejected, EverHeld: HeldAccepted},
		"\x0f\x00\x00\x00\xd9\x05\x00\xe7\x02\x01\x00\x00\x00\x00\x00\x00\x00\x03 \x00\x00\x00" +
			"\x00"},
	{"repair", Request{Op: OpRepair, ReplicaSet: someSet, Key: "key", Record: fullRecord},
		"\x8a\x00\x00\x00\x1c\xa5\xe9\x1f\x01\x01\x00\x00\x00\x00\x00\x00\x00\x07\x00\x12\x00" +
			"\x07\x00\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00>\x01\x00\x00\x00\x00\x00\x00\x00" +
			"\x02\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00" +
			"\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\x00\x00\x00\x00\x00" +
			"\x07\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x00\x0a\x00text/plain" +
			"\x05\x00\x00\x00value",
		Response{Status: NotReady},
		"\x0f\x00\x00\x00#L\xe1z\x02\x01\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00"},
	{"fence", Request{Op: OpFence, ReplicaSet: someSet, Slot: 18, After: "key",
		Ballot: record.Version{HLC: 19, Writer: 20}},
		"8\x00\x00\x00\xad\x88g\x8c\x01\x01\x00\x00\x00\x00\x00\x00\x00\x08\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x00\x00\x12\x00\x03\x00key\x13\x00" +
			"\x00\x00\x00\x00\x00\x00\x14\x00\x00\x00\x00\x00\x00\x00",
		Response{Status: NotReplica},
		"\x0f\x00\x00\x00:'\xd1\x95\x02\x01\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00"},
	{"collect", Request{Op: OpCollect, ReplicaSet: someSet, Slot: 18,
		Ballot: record.Version{HLC: 19, Writer: 20}},
		"5\x00\x00\x00'\x0e\xcf\x07\x01\x01\x00\x00\x00\x00\x00\x00\x00\x09\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x00\x00\x12\x00\x00\x00\x13\x00\x00" +
			"\x00\x00\x00\x00\x00\x14\x00\x00\x00\x00\x00\x00\x00",
		Response{Status: TooFarAhead},
		"\x0f\x00\x00\x00\xe0\xecm\xa1\x02\x01\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\x00\x00" +
			"\x00"},
	{"status", Request{Op: OpStatus},
		"\x13\x00\x00\x00$K[\xd6\x01\x01\x00\x00\x00\x00\x00\x00\x00\x0a\x00\x00\x00\x00\x00" +
			"\x00\x00\x00\x00",
		Response{Status: OK, Report: &SlotReport{Promised: []*placement.ReplicaSet{},
			Slots: []SlotStatus{{Slot: 21, InSync: 22, Current: true,
				Watermark: record.Version{HLC: 23, Writer: 24}, Digest: 25}}}},
		"\x5c\x00\x00\x00\x90z\xd8\xc2\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x04\x00\x00\x00" +
			"\x00\x08\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
			"\x00\x01\x00\x15\x00\x16\x00\x00\x00\x00\x00\x00\x00\x01\x17\x00\x00\x00\x00\x00" +
			"\x00\x00\x18\x00\x00\x00\x00\x00\x00\x00\x19\x00\x00\x00\x00\x00\x00\x00"},
	{"copy", Request{Op: OpCopy, ReplicaSet: someSet, Slot: 18, Keys: []string{"k1", "k2"}},
		"/\x00\x00\x00\xb3\xc9\xd8\x95\x01\x01\x00\x00\x00\x00\x00\x00\x00\x0b\x00\x12\x00\x07" +
			"\x00\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x00\x00\x12\x00\x00\x00\x02\x00" +
			"\x02\x00k1\x02\x00k2",
		Response{Status: Full},
		"\x0f\x00\x00\x00\xf9\x87]N\x02\x01\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x00\x00"},
	{"list", Request{Op: OpList, Key: "prefix/", After: "prefix/key", Limit: 26, Generation: 27},
		",\x00\x00\x00HY\xc2\x04\x01\x01\x00\x00\x00\x00\x00\x00\x00\x0c\x00\x00\x00\x07\x00pre" +
			"fix/\x0a\x00prefix/key\x1a\x00\x1b\x00\x00\x00\x00\x00\x00\x00",
		Response{Status: OK, Report: &SlotReport{Promised: []*placement.ReplicaSet{},
			Holds: []SlotHold{{Slot: 28, Promised: 29, Since: 30, Whole: true}}}},
		"L\x00\x00\x00\x99\x149\xc3\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x04\x00\x00\x00\x00" +
			"\x10\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
			"\x01\x00\x1c\x00\x01\x1d\x00\x00\x00\x00\x00\x00\x00\x1e\x00\x00\x00\x00\x00\x00" +
			"\x00"},
	{"read that meets a damaged disk", Request{Op: OpRead, ReplicaSet: someSet, Key: "key"},
		"$\x00\x00\x000\x95X\x04\x01\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key",
		Response{Status: Failed},
		"\x0f\x00\x00\x00\x88\xc3\x9es\x02\x01\x00\x00\x00\x00\x00\x00\x00\n\x00\x00\x00\x00" +
			"\x00"},
	{"read that a busy node refuses", Request{Op: OpRead, ReplicaSet: someSet, Key: "key"},
		"$\x00\x00\x000\x95X\x04\x01\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key",
		Response{Status: Overloaded},
		"\x0f\x00\x00\x00Kc\x12\xa8\x02\x01\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00"},
	{"read that breaks a rule", Request{Op: OpRead, ReplicaSet: someSet, Key: "key"},
		"$\x00\x00\x000\x95X\x04\x01\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x12\x00\x07\x00" +
			"\x00\x00\x00\x00\x00\x00\x03\x02n1\x02n2\x02n3\x03\x00key",
		Response{Status: BadRequest},
		"\x0f\x00\x00\x00R\x08\"G\x02\x01\x00\x00\x00\x00\x00\x00\x00\x09\x00\x00\x00\x00\x00"},
	{"watch", Request{Op: OpWatch, Key: "prefix/", Prefix: true},
		"\x16\x00\x00\x00\x8d\x16\xf4\xba\x01\x01\x00\x00\x00\x00\x00\x00\x00\x0d\x08\x00\x00" +
			"\x07\x00prefix/",
		Response{Status: OK},
		"\x0f\x00\x00\x00M\x10$'\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00"},
}

func handshakeV3(large bool) string {
	if large {
		return helloV3 + helloLargeV3 + helloEndV3
	}
	return helloV3 + helloEndV3
}

// expect reads as many bytes as want has, and compares them.
func expect(t *testing.T, conn net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(conn, got); string(got) != want {
		t.Fatalf("read %q, %v, want %q", got[:n], err, want)
	}
}

func say(t *testing.T, conn net.Conn, what string) {
	t.Helper()
	if _, err := io.WriteString(conn, what); err != nil {
		t.Fatal(err)
	}
}

// A Pool speaks with a released node.
func TestVersion3OfTheAsker(t *testing.T) {
	for _, x := range exchangesV3 {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newNetwork()
				listener := w.listen("a:1")
				p, to := w.startPool(t, PoolOptions{}), make(chan Reply, 1)
				req := x.request // with all that version 4 adds, which must stay behind
				if req.Op == OpList {
					req.List = ListOptions{Separator: "/", ShortPage: true, Follow: true, Since: Cursor{1, 2},
						DiskState: true, Pause: time.Second, SumBefore: record.Version{HLC: 3}, UpTo: "k"}
				} else if req.Op == OpRead {
					req.Ballot = record.Version{HLC: 3}
				} else if req.Op == OpAccept {
					req.Parent = &lineage.Parent{Derived: true}
				} else if req.Op == OpWatch {
					req.Generation = 7
				}
				p.Send("n1", "a:1", &req, time.Now().Add(time.Minute), to)
				conn, _ := listener.Accept()
				defer conn.Close()
				expect(t, conn, strings.Replace(handshakeV3(x.request.Op == OpCopy), "3-3", "3-11", 1))
				say(t, conn, welcomeV3)
				expect(t, conn, x.asked)
				expect(t, conn, pingV3) // since the answer is late
				say(t, conn, pongV3+x.answered)
				want := x.response
				want.Record.Key = x.request.Key
				if got := <-to; got.Err != nil || !reflect.DeepEqual(got.Response, want) {
					t.Errorf("got %+v, %v, want %+v", got.Response, got.Err, want)
				}
				say(t, conn, leavingV3)
				if n, err := conn.Read(make([]byte, 1)); err != io.EOF {
					t.Errorf("read %d bytes, %v once the node leaves, want the end", n, err)
				}
			})
		})
	}
}

// nodeV3 wants one request, and answers it.
type nodeV3 struct {
	t        *testing.T
	request  Request
	response Response
}

func (n nodeV3) Handle(got *Request, respond func(Response)) {
	if !reflect.DeepEqual(*got, n.request) {
		n.t.Errorf("the node got %+v, want %+v", *got, n.request)
	}
	respond(n.response)
}

func (n nodeV3) Watch(got *Request, tell func()) (forget func()) {
	n.Handle(got, func(Response) { tell() })
	return func() {}
}

// A released gateway speaks with a Server.
func TestVersion3OfTheNode(t *testing.T) {
	for _, x := range exchangesV3 {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, large := newNetwork(), x.request.Op == OpCopy
				want := nodeV3{t, x.request, x.response}
				want.request.Brief = !large
				n := w.startNode(t, "n1", "a:1", ServerOptions{Watcher: want}, want)
				conn, err := w.dial(t.Context(), "a:1")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				say(t, conn, handshakeV3(large))
				expect(t, conn, welcomeV3)
				say(t, conn, x.asked)
				expect(t, conn, x.answered)
				say(t, conn, pingV3)
				expect(t, conn, pongV3)
				go n.Shutdown(t.Context())
				expect(t, conn, leavingV3)
			})
		})
	}
}

// A released gateway would overwrite locks, whether it connects before the node stores one or after.
func TestAnUpgradedNodeRefusesVersion3(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		var upgraded atomic.Bool
		w.startNode(t, "n1", "a:1", ServerOptions{Upgraded: upgraded.Load}, never)
		for _, connected := range []bool{true, false} {
			conn, err := w.dial(t.Context(), "a:1")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if say(t, conn, handshakeV3(false)); connected {
				expect(t, conn, welcomeV3)
				upgraded.Store(true)
				say(t, conn, exchangesV3[0].asked)
			}
			if err := conn.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
				t.Fatal(err)
			}
			if got, _ := io.ReadAll(conn); !strings.Contains(string(got), outdatedCaller) {
				t.Errorf("the gateway (connected before: %v) hears %q", connected, got)
			}
		}
	})
}

func TestVersion3OfARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork()
		w.startNode(t, "n2", "a:1", ServerOptions{}, never)
		conn, err := w.dial(t.Context(), "a:1")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		say(t, conn, handshakeV3(false))
		expect(t, conn, refusalV3)
	})
}

// A large value isn't copied into the batch with the others, but looks the same on the way.
func TestVersion3OfALargeValue(t *testing.T) {
	value := strings.Repeat("v", largeValue)
	got := requestFrame(nil, 1, &Request{Op: OpRepair, ReplicaSet: someSet, Key: "key",
		Record: record.Record{Version: record.Version{HLC: 1}, Value: []byte(value)}})
	if want := largeV3 + value; string(got) != want {
		t.Errorf("the frame begins with %q, want %q", got[:len(largeV3)], largeV3)
	}
	if got := responseFrame(nil, 1, &Response{Status: Large}); string(got) != askLargeV3 {
		t.Errorf("the answer that a value is large comes as %q, want %q", got, askLargeV3)
	}
}

// A flag of a later version announces something that this program can't read.
func TestVersion3HasNoOtherFlags(t *testing.T) {
	prepare := readOf("key")
	prepare.Op, prepare.Intent = OpPrepare, true
	request := requestFrame(nil, 1, prepare)[headerSize+1+idSize:]
	request[len(request)-1] |= 1 << 7 // among the flags of the intent
	err := decodeRequest(request, false, testMax, replicaSets{}, new(Request))
	if err == nil || !strings.Contains(err.Error(), "of the protocol lacks") {
		t.Errorf("a request with an unknown flag = %v, want what to do", err)
	}
}
