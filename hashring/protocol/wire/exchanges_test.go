package wire

import (
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
)

// An exchange is a request and a response to it. Its name finds their bytes in testdata/version12.txt.
type exchange struct {
	name     string
	request  Request
	response Response
}

// isLarge reports whether the exchange uses the connection for large messages.
func (x *exchange) isLarge() bool { return x.request.Op == OpCopy || x.request.Op == OpScan }

func versionOf(hlc uint64) record.Version { return record.Version{HLC: hlc, Writer: hlc + 1} }

var (
	fullRecord = record.Record{Key: "key", Version: versionOf(1), Origin: versionOf(3), Ballot: versionOf(5),
		Derived: true, Flags: 7, Expires: 8, Type: "text/plain", Value: []byte("value")}
	lockedRecord = record.Record{Key: "key", Version: versionOf(1), Value: []byte("value"),
		Lock: &record.Lock{Session: "session", Index: 2, Delete: true, Delay: 3, Until: 4, Pending: versionOf(5)}}
	overwritten = record.Record{Key: "key", Version: versionOf(1), Created: 6, Type: "text/plain", Value: []byte("value")}
	tombstone   = record.Record{Key: "key", Version: record.Version{HLC: 1}, Deleted: true, Value: []byte{}}
	someParent  = lineage.Parent{Version: versionOf(31), Derived: true}
	plainRead   = Request{Op: OpRead, ReplicaSet: someSet, Key: "key"}
)

// reportOf returns a response with a report, as the decoder returns it.
func reportOf(report SlotReport) Response {
	if report.Promised == nil {
		report.Promised = []*placement.ReplicaSet{}
	}
	return Response{Status: OK, Report: &report}
}

func listOf(o ListOptions) Request { return Request{Op: OpList, Key: "prefix/", Limit: 26, List: o} }

// markedV12 has the exchanges whose responses also have the mark of a recursive delete, which only version 12 sends.
var markedV12 = []string{"prepare of a read", "prepare of a cached value", "read of a cached value"}

// exchangesV12 has each operation, and each field of a message.
var exchangesV12 = []exchange{
	{"read", Request{Op: OpRead, ReplicaSet: someSet, Key: "key", HeadOnly: true},
		Response{Status: OK, Record: fullRecord, Accepted: true, CaughtUp: true}},
	{"read with a ceiling", Request{Op: OpRead, ReplicaSet: someSet, Key: "key", Ballot: versionOf(3)},
		Response{Status: OK, Record: lockedRecord, Version: versionOf(9), InTransaction: true}},
	{"read that meets a damaged disk", plainRead, Response{Status: Failed}},
	{"read that a busy node refuses", plainRead, Response{Status: Overloaded}},
	{"read that breaks a rule", plainRead, Response{Status: BadRequest}},
	{"write", Request{Op: OpWrite, ReplicaSet: someSet, Key: "key", Record: fullRecord, Base: versionOf(9), AskedFirst: true},
		Response{Status: Rejected, Version: versionOf(11), EverHeld: HeldNever}},
	{"bulk write", Request{Op: OpWrite, ReplicaSet: someSet, Key: "key", Record: fullRecord, Bulk: true},
		Response{Status: OK, DiskFull: true, Stop: &Stop{Folder: "a/", Disk: true, Spared: true}}},
	{"write back", Request{Op: OpWriteBack, ReplicaSet: someSet, Key: "key", Record: tombstone},
		Response{Status: OldEpoch, Detail: "why", ReplicaSet: &placement.ReplicaSet{Epoch: 8, Nodes: []string{"n4"}}}},
	{"handoff of a key", Request{Op: OpHandoff, ReplicaSet: someSet, Key: "key"},
		reportOf(SlotReport{Node: "n1/disk", InSync: someSet, Fence: versionOf(1), Watermark: versionOf(3),
			Promised: []*placement.ReplicaSet{{Epoch: 9, Nodes: []string{"n5"}}},
			Records:  []record.Record{fullRecord}, More: true, Damaged: []string{"bad"}})},
	{"handoff of a slot", Request{Op: OpHandoff, ReplicaSet: someSet, Slot: 4095, After: "key", Digest: 13},
		reportOf(SlotReport{Same: true})},
	{"handoff of the newest records", Request{Op: OpHandoff, ReplicaSet: someSet, Slot: 7, Since: versionOf(5)},
		reportOf(SlotReport{Ceiling: versionOf(7)})},
	{"prepare", Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: versionOf(14), Base: versionOf(16)},
		Response{Status: OK, Collected: true}},
	{"prepare of a lock", Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: versionOf(14), Intent: true,
		Locking: true}, Response{Status: BelowCeiling, Version: versionOf(20)}},
	{"prepare of a transaction", Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: versionOf(14), Intent: true,
		Transaction: true}, Response{Status: OK, Stop: &Stop{Locks: true, Spared: true}}},
	{"accept", Request{Op: OpAccept, ReplicaSet: someSet, Key: "key", Record: fullRecord},
		Response{Status: Rejected, EverHeld: HeldAccepted}},
	{"accept of a lock", Request{Op: OpAccept, ReplicaSet: someSet, Key: "key", Record: lockedRecord, Parent: &someParent},
		Response{Status: OK, DiskFull: true}},
	{"repair", Request{Op: OpRepair, ReplicaSet: someSet, Key: "key", Record: fullRecord}, Response{Status: NotReady}},
	{"fence", Request{Op: OpFence, ReplicaSet: someSet, Slot: 18, After: "key", Ballot: versionOf(19)},
		Response{Status: NotReplica}},
	{"collect", Request{Op: OpCollect, ReplicaSet: someSet, Slot: 18, Ballot: versionOf(19)}, Response{Status: TooFarAhead}},
	{"status", Request{Op: OpStatus},
		reportOf(SlotReport{Slots: []SlotStatus{{Slot: 21, InSync: 22, Current: true, Watermark: versionOf(23), Digest: 25}}})},
	{"copy", Request{Op: OpCopy, ReplicaSet: someSet, Slot: 18, Keys: []string{"k1", "k2"}}, Response{Status: Full}},
	{"list", Request{Op: OpList, Key: "prefix/", After: "prefix/key", Limit: 26, Generation: 27, Even: true},
		reportOf(SlotReport{Holds: []SlotHold{{Slot: 28, Promised: 29, Since: 30, Whole: true}}})},
	{"list of odd slots", Request{Op: OpList, Key: "prefix/", Limit: 26, Odd: true}, reportOf(SlotReport{Same: true})},
	{"list of changes", listOf(ListOptions{Separator: "/", Follow: true, Since: Cursor{1, 2}, Hold: time.Second}),
		reportOf(SlotReport{Cursor: Cursor{3, 4}, Epoch: 5})},
	{"list with sums", listOf(ListOptions{ShortPage: true, SumBefore: versionOf(3), UpTo: "prefix/k"}),
		reportOf(SlotReport{Sums: []uint64{6, 7}})},
	{"list that compares", listOf(ListOptions{Follow: true, Compare: NodeSet("").With(0).With(9)}),
		reportOf(SlotReport{Cursor: Cursor{3, 4}, Sums: []uint64{8, 9}})},
	{"list of one key", listOf(ListOptions{Proofs: true, OneKey: true}),
		reportOf(SlotReport{Proofs: []Proof{{time.Second, []int{1, 17}}}})},
	{"list of sizes", listOf(ListOptions{Sizes: true}),
		reportOf(SlotReport{Records: []record.Record{{Key: "prefix/k", Version: versionOf(1), Omitted: 64 << 20, Value: []byte{}}}})},
	{"list of the disk's state", listOf(ListOptions{DiskState: true}),
		reportOf(SlotReport{DiskFull: true, Condition: &Condition{Room: placement.Room{Used: 1, Free: 2}, DiskSize: 3,
			SyncTime: 4, Horizon: time.UnixMicro(5), Behind: []int{6}, Unreachable: []string{"n2"}, Known: []string{"n3/disk"},
			Growth: &Growth{Memory: placement.Room{Used: 7, Free: 8}, Stops: []Stop{{All: true, Disk: true}}, Deleted: 9}}})},
	{"watch", Request{Op: OpWatch, Key: "prefix/", Prefix: true}, Response{Status: OK}},
	{"watch with a generation", Request{Op: OpWatch, Key: "prefix/", Prefix: true, Generation: 7}, Response{Status: OK}},
	{"trace", Request{Op: OpTrace, ReplicaSet: someSet, Key: "key", Ballot: versionOf(3)},
		reportOf(SlotReport{Lineage: &lineage.Report{Complete: true, Floor: versionOf(5),
			Links: []lineage.Link{{Version: versionOf(7), Parent: &someParent}, {Version: versionOf(9), Accepted: true}}}})},
	{"time", Request{Op: OpTime, Key: "gateway g", Ballot: versionOf(3), Base: versionOf(5)},
		Response{Status: OK, Version: versionOf(7)}},
	{"feeds", Request{Op: OpFeeds, Poll: &Poll{Feeds: []Cursor{{1, 2}, {3, 4}}}}, reportOf(SlotReport{Moved: []int{1}, Epoch: 7})},
	{"scan", Request{Op: OpScan, After: "a", Scan: &Scan{Slots: []int{1, 7}, UpTo: "k"}},
		reportOf(SlotReport{Records: []record.Record{lockedRecord}})},
	{"outline", Request{Op: OpScan, Scan: &Scan{Slots: []int{1, 7}, Outline: true}},
		reportOf(SlotReport{Ranges: []Range{{Last: "k", Records: 2, Bytes: 300, Omitted: 1 << 20}, {}}})},
	{"read of a key that was overwritten", plainRead, Response{Status: OK, Record: overwritten}},
	{"list that holds writes", Request{Op: OpList, Key: "prefix/", Limit: 1, Ballot: versionOf(5),
		List: ListOptions{Hold: time.Second, Holder: 7, Ages: true}},
		reportOf(SlotReport{Cursor: Cursor{1, 2}, Ages: &Ages{Records: time.Second, Newest: versionOf(5)}})},
	{"prepare of a read", Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: versionOf(5), Reading: true},
		Response{Status: OK}},
	{"prepare of a cached value", Request{Op: OpPrepare, ReplicaSet: someSet, Key: "key", Ballot: versionOf(5), Intent: true,
		Unneeded: Unneeded{Version: versionOf(3)}}, Response{Status: lastStatus, DiskFull: true}},
	{"read of a cached value", Request{Op: OpRead, ReplicaSet: someSet, Key: "key",
		Unneeded: Unneeded{Version: versionOf(5), Large: true}}, Response{Status: OK, IsOld: true}},
	{"read before a write", Request{Op: OpRead, ReplicaSet: someSet, Key: "key", Ballot: versionOf(5),
		Unneeded: Unneeded{Unlike: 200}}, Response{Status: OK}},
	{"read of a record's age", Request{Op: OpRead, ReplicaSet: someSet, Key: "key", HeadOnly: true, AsksAge: true},
		Response{Status: OK, IsOld: true}},
	{"void", Request{Op: OpVoid, ReplicaSet: someSet, Key: "key", Ballot: versionOf(5), Base: versionOf(7)}, Response{Status: OK}},
	{"amendment", Request{Op: OpAmend, ReplicaSet: someSet, Key: "key", Record: overwritten}, Response{Status: OK}},
}
