package seeded

import "testing"

const (
	jsonstoreDir = "node/store/jsonstore/"
	keydirDir    = jsonstoreDir + "internal/keydir/"

	likeACopy      = "./node/store -run TestEngines/small/IsASnapshotLikeACopy"
	jsonstoreTests = "./node/store/jsonstore -run "
	keydirTests    = "./node/store/jsonstore/internal/keydir -run "
)

// storeSnapshotBugs let a snapshot of the store show a later state, or keep more than it may.
var storeSnapshotBugs = []testedBug{
	{bug{"snapshot shows an overwrite", keydirDir + "index.go", "x.preserveLocked(t, l.Key)", ""},
		keydirTests + "TestUnsettledPassesOnlyUnsettledKeys"},
	{bug{"snapshot loses a dropped slot", keydirDir + "index.go", "x.preserveLocked(t, t.keyOf(i))", ""},
		keydirTests + "TestPruneMovesKeysBelowASnapshot"},
	{bug{"snapshot loses a forgotten tombstone", keydirDir + "index.go", "x.preserveLocked(t, key)", ""}, likeACopy},
	{bug{"second change replaces the kept entry", keydirDir + "snapshot.go", "if s.keptLocked(key) != nil {", "if false {"},
		keydirTests + "TestTheSnapshotThatKeepsMostEnds"},
	{bug{"write misses the snapshot of a shorter prefix", keydirDir + "snapshot.go",
		"stem = commonPrefix(stem, rest[len(rest)-1].prefix)", "break"}, likeACopy},
	{bug{"snapshot has outdated digests", keydirDir + "digests.go", "d.frozen[page] = nil", ""}, likeACopy},
	{bug{"step of a list runs past the kept entries", keydirDir + "snapshotlist.go", "present, last = nil, k.Key", ""},
		"./node/store -run TestEngines/small/DoesASnapshotOutlastChangesDuringAList"},
	{bug{"kept entries have no bound", keydirDir + "snapshot.go", "x.snapshots.bytes > x.snapshotMemoryLimit()", "false"},
		keydirTests + "TestTheSnapshotThatKeepsMostEnds"},
	{bug{"list of one slot walks the folder", keydirDir + "snapshotlist.go", "return l.passed >= l.sortAfter", "return false"},
		keydirTests + "TestAListOfOneSlotDoesNotWalkTheFolder"},
	{bug{"snapshot reads the present record of a moved line", jsonstoreDir + "read.go", "if r.snapshot != nil {", "if false {"},
		likeACopy},
	{bug{"ended snapshot still reads", jsonstoreDir + "snapshot.go", "ended != nil {", "ended != nil && false {"},
		"./node/store -run TestEngines/small/DoesASnapshotEnd"},
	{bug{"compaction closes a snapshot's file", jsonstoreDir + "retired.go", "if s.index.SnapshotsNeed(id) {", "if false {"},
		jsonstoreTests + "TestASnapshotKeepsCompactedFiles"},
	{bug{"closed snapshot keeps its files", jsonstoreDir + "snapshot.go", "n.s.closeRetired()", ""},
		jsonstoreTests + "TestASnapshotKeepsCompactedFiles"},
	{bug{"snapshot keeps its files from a write", jsonstoreDir + "history.go", "return s.releaseRetired(errEndedForDisk)", "return false"},
		jsonstoreTests + "TestSnapshotsGiveWayOnAFullDisk"},
	{bug{"snapshot keeps its files from compaction", jsonstoreDir + "room.go", "s.releaseRetiredIfNearlyFull()", ""},
		jsonstoreTests + "TestSnapshotsGiveWayOnAFullDisk"},
	{bug{"erased value stays in a retired segment", jsonstoreDir + "retired.go", "s.releaseRetired(errEndedForErasure)", ""},
		jsonstoreTests + "TestErasureEndsTheSnapshots"},
	{bug{"snapshot shows a value whose erasure has begun", jsonstoreDir + "retired.go",
		"s.index.EndSnapshotsWithOldValue(keys.First, keys.Last, errEndedForErasure)", "_ = keys"},
		jsonstoreTests + "TestErasureEndsTheSnapshots"},

	{bug{"pending record counts as settled", keydirDir + "marks.go", " || !l.Pending().IsZero()", ""},
		"./node/store -run TestEngines/small/DoesAListKnowTheMarks"},
	{bug{"damaged record counts as settled", keydirDir + "marks.go", "e.has(flagDamaged) || m == markUnsettled", "m == markUnsettled"},
		jsonstoreTests + "TestASnapshotKeepsWhatWasDamaged"},
	{bug{"hinted ballot counts as settled", keydirDir + "hint.go", "it.mark = markUnread", "it.mark = markOtherLock"},
		jsonstoreTests + "TestMarksAreLearnedAfterAStart"},
	{bug{"unread marks are no reason to walk", keydirDir + "snapshotlist.go", " && !l.x.HasUnreadMarks()", ""},
		jsonstoreTests + "TestMarksAreLearnedAfterAStart"},
	{bug{"mark is learned from a damaged head", keydirDir + "marks.go", "e, m := &t.entries[i], markUnsettled",
		"e, m := &t.entries[i], markOtherLock"}, jsonstoreTests + "TestARecordWhoseMarkCantBeRead"},
	{bug{"packing loses the unsettled keys", keydirDir + "order.go", "unsettled = append(unsettled, i)", ""},
		keydirTests + "TestPruneMovesKeysBelowASnapshot"},
	{bug{"list leaves out the lock of a transaction", "node/replica/listmarks.go", "rec.Lock = emptyLock", ""},
		"./node/replica -run TestAListOfNamesReadsOnly"},
}

func TestEachBugOfStoreSnapshotsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, storeSnapshotBugs)
}
