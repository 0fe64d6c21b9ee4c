package seeded

import "testing"

const (
	mergeTests    = "./gateway/core/internal/listmerge -tags=smallring,nomsgpack -run "
	listPasses    = "gateway/core/coordinator/pass.go"
	listOpening   = "gateway/core/coordinator/snapshot.go"
	listSenders   = "gateway/core/coordinator/snapshotsenders.go"
	listSources   = "gateway/core/internal/listmerge/snapshot.go"
	nodeSnapshots = "node/replica/snapshots.go"
	snapshotSteps = "node/replica/snapshotsteps.go"
	snapshotPages = "node/replica/snapshotpage.go"
	snapshotTests = "./gateway/core/coordinator -tags=smallring,nomsgpack -run "
	nodeHolds     = "node/replica/holds.go"
	listTests     = "./gateway/handlers/consulkv -tags=smallring,nomsgpack -run "
	holdTests     = "./node/replica -tags=smallring,nomsgpack -run "
)

// listBugs make a list show a state that never existed, or let it hurt writers.
var listBugs = []testedBug{
	{bug{"new arrival passed by a list", listPasses, "ages.Records <= elapsed", "false"},
		listTests + "TestAListThatShowsAWrite"},
	{bug{"later value passed by a list", listPasses, "p.readDiffers.Store(true)", "_ = p"},
		listTests + "TestAListThatShowsAWrite"},
	{bug{"record of a late clock counts as old", "node/replica/arrivals.go", "a.batches[n-1].lowest >= lowest {", "false {"},
		holdTests + "TestAListSaysForHowLong"},
	{bug{"scan relies on the nodes' ages alone", listPasses, "return p != nil && p.Number > 1", "return false"},
		listTests + "TestRepeatedScansEnd"},
	{bug{"first key searched among all tombstones", "gateway/core/foldercache/subfolders.go",
		"return first[:len(first)-1]", `return ""`}, listTests + "TestAListWithASeparatorSkips"},
	{bug{"first key of a subfolder not read again", "gateway/core/foldercache/subfolders.go",
		"u.unknownFirst[subfolder] = true", "kept = append(kept, e)"}, listTests + "TestAListWithASeparatorFollows"},

	{bug{"snapshot of a changed slot", snapshotSteps, "p.Snapshot.Changed.Add(hashring.SlotOf(key))", "_ = key"},
		snapshotTests + "TestASnapshotShowsOnlyStates"},
	{bug{"slot agreed whatever its digests", listSources, " && v.digest == other.digest", ""}, snapshotTests + "TestASnapshotMerges"},
	{bug{"slot agreed with pending records", listSources, "v.isSettled && other.isSettled && ", ""},
		snapshotTests + "TestASnapshotResolves"},
	{bug{"disputed key not read", listOpening, "unread = append(unread, Entry{Key: key, Stored: floor})", "_ = key"},
		snapshotTests + "TestNoReadAfterASnapshot"},
	{bug{"read of a disputed key not shown", listOpening, "o.overlay = append(o.overlay, rec)", "_ = rec"},
		snapshotTests + "TestASnapshotShowsWhatARead"},
	{bug{"read of a disputed key without a floor", listSources, "return floor, true", "return record.Version{}, true"},
		snapshotTests + "TestTheReadOfADisputedKey"},
	{bug{"damaged record counts for a floor", listSources, " && !slices.Contains(damaged, identity)", ""},
		mergeTests + "TestTheFloorOf"},
	{bug{"snapshot of a slot that has moved", listSources, "s.addMovedSlots(a, mark, &inUse)", "_ = inUse"},
		mergeTests + "TestASlotWithRecords"},
	{bug{"merged slot from too few nodes", listSenders, "case spare > 0:", "case true:"}, snapshotTests + "TestAMergedSlotNeeds"},
	{bug{"merged slot without tombstones", snapshotPages, "(k.Deleted && !isMerged)", "k.Deleted"}, snapshotTests + "TestASnapshotMerges"},
	{bug{"subfolder ends at a merged key", snapshotPages, "if isNested && !isMerged {", "if isNested {"},
		snapshotTests + "TestASnapshotMerges"},
	{bug{"late request replaces a snapshot", nodeSnapshots, "old != nil && old.pass >= o.Pass", "old == nil && false"},
		holdTests + "TestALateRequestReplaces"},
	{bug{"snapshot in use gives way", nodeSnapshots, "time.Since(t.byList[list].used) < evictIdleAfter", "false"},
		holdTests + "TestOnlyIdleSnapshots"},
	{bug{"transaction commits before a long list", nodeHolds, "r.raiseListCeiling(req.Ballot)", ""},
		holdTests + "TestALongListKeeps"},

	{bug{"hold without a bound", nodeHolds, "min(length, wire.MaxFarHold)", "length"}, holdTests + "TestWritersGetHalf"},
	{bug{"writers get no turn", nodeHolds, "now.Add(now.Sub(h.began))", "now"}, holdTests + "TestWritersGetHalf"},
	{bug{"hold answered before its writes are stored", nodeHolds, "r.awaitWritesUnderWay(ctx, min(o.Hold, wire.MaxFarHold))", ""},
		holdTests + "TestTheFirstAnswerOfAHold"},
	{bug{"held write makes a node silent", "hashring/protocol/wire/holds.go", "c.held = true", "_ = c"},
		inProcessTests + "TestALongHoldMakesNoNode"},
}

func TestEachBugOfListsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, listBugs)
}
