package seeded

import "testing"

const (
	deletionSurvey   = "node/replica/deletionsurvey.go"
	deletedKeys      = "node/replica/deletedkeys.go"
	deletedLists     = "node/replica/deletedlists.go"
	nodeDeletions    = "node/replica/deletions.go"
	deletionSweep    = "node/replica/deletionsweep.go"
	gatewayDeletions = "gateway/core/coordinator/deletion.go"
	deletionTests    = "./node/repair -tags=smallring,nomsgpack -run "
	offlineTests     = "./node/offline -tags=smallring,nomsgpack -run "
)

// deletionBugs let a reader see a part of a deleted folder, bring a key back, or delete one that has to stay.
var deletionBugs = []testedBug{
	{bug{"deletion below a record", deletionSurvey, "s.newest = record.Later(s.newest, h.Version)", ""},
		deletionTests + "TestAKeyInTheFuture"},
	{bug{"deletion below a ballot", deletionSurvey, "s.newest = record.Later(s.newest, rec.Ballot)", ""},
		deletionTests + "TestAConditionalWriteDoesNotOutlive"},
	{bug{"deletion below a volatile promise", deletionSurvey, "s.newest = record.Later(s.newest, r.promises.bound())", ""},
		deletionTests + "TestADeletionIsAbove"},
	{bug{"deletion below a write fence", deletionSurvey, "s.newest = record.Later(s.newest, state.Fence)", ""},
		deletionTests + "TestADeletionIsAbove"},
	{bug{"deletion below a read of history", deletionSurvey, "s.newest = record.Later(s.newest, ceiling)", ""},
		deletionTests + "TestADeletionIsLaterThanHistory"},

	{bug{"read passes an announcement", "node/replica/read.go", "!hasVerdicts && r.undecidedFor(req) != nil", "false"},
		deletionTests + "TestEachRequestWaits"},
	{bug{"write passes an announcement", "node/replica/requests.go", "case b.r.undecidedFor(req) != nil:", "case false:"},
		deletionTests + "TestEachRequestWaits"},
	{bug{"list passes an announcement", "node/replica/listqueue.go", "if !r.awaitsVerdicts(req) {", "if true {"},
		deletionTests + "TestEachRequestWaits"},
	{bug{"history passes an announcement", deletionSweep, "r.awaitVerdicts(ctx, name, q.Deletions)", "ctx.Err()"},
		deletionTests + "TestEachRequestWaits"},
	{bug{"restart forgets a deletion", "node/replica/replica.go", "r.loadDeletions(slot, s)", ""},
		deletionTests + "TestTheNodesFinishADeletion"},
	{bug{"deletion stays behind in a handoff", "node/replica/report.go", "p.Deletions = r.deletionsToHandOver()", ""},
		deletionTests + "TestADeletionMovesWithItsSlot"},
	{bug{"client's end stops a deletion", gatewayDeletions, "context.WithoutCancel(ctx)", "ctx"},
		deletionTests + "TestADeletionOutlivesItsRequest"},

	{bug{"read shows a key that isn't swept", "node/replica/read.go", "rec = r.afterDeletions(req.Key, rec)", ""},
		deletionTests + "TestNoRequestWaits"},
	{bug{"list shows a key that isn't swept", deletedLists,
		"if k.Damaged || k.Version.After(d.Version) || !d.Covers(k.Key) {", "if true {"},
		deletionTests + "TestNoRequestWaits"},
	{bug{"list skips a key that was written after the deletion", "node/replica/batch.go", "b.r.deletions.NoteChanges(news)", ""},
		deletionTests + "TestAListSeeksPast"},
	{bug{"list skips a spared key", deletedLists, "append(keys, d.Spared...)", "keys"},
		deletionTests + "TestAListSeeksPast"},
	{bug{"list skips a folder after a restart", deletedLists, "if d.hasAllBallots && !d", "if !d"},
		deletionTests + "TestAListWalks"},
	{bug{"list skips a folder with too many changes", deletedLists, "if !isKnown || r.store", "if _ = isKnown; r.store"},
		deletionTests + "TestAListWalks"},
	{bug{"list skips the tombstones after its cut", deletedLists, "!q.Ballot.IsZero() && d.Version.After(q.Ballot)", "false"},
		deletionTests + "TestAListWalks"},
	{bug{"list skips ringkv's own keys", deletedLists, " && !d.Overlaps(record.ReservedPrefix)", ""},
		deletionTests + "TestAListWalks"},
	{bug{"large deletion below its records", deletionSurvey, "s.skipsBallots = true\n\t} else if", "} else if"},
		deletionTests + "TestALargeDeletionIsAbove"},
	{bug{"large deletion in the future of another folder", deletionSurvey, " || s.leadOfStore() > record.MaxCeilingLead", ""},
		deletionTests + "TestALargeDeletionIsAbove"},
	{bug{"list takes a deleted record for damaged", deletedLists, "if !k.Marked {", "if true {"},
		deletionTests + "TestAListOfADeletedFolder"},
	{bug{"du counts keys that aren't swept", "node/replica/usage.go", "len(r.deletions.Standing(q.Prefix)) > 0", "false"},
		deletionTests + "TestANodeAddsUp"},
	{bug{"history page goes beyond its sweep", "node/replica/coverage.go", "if sweptUpTo != \"\" &&", "if false &&"},
		deletionTests + "TestNoRequestWaits"},
	{bug{"erasure leaves a value that isn't swept", "node/replica/amend.go",
		"b.sweepKey(hashring.SlotOf(key), key)", "b.sweepKey(hashring.SlotOf(key), \"\")"},
		deletionTests + "TestAnErasure"},
	{bug{"large deletion ends no feed", nodeDeletions, "r.feeds.CloseOverlapping(d.Overlaps)", ""},
		listTests + "TestWatchersAndListsSee"},
	{bug{"large deletion wakes no watch", nodeDeletions, "r.watches.Deleted(d.Overlaps, d.Covers)", ""},
		listTests + "TestWatchersAndListsSee"},
	{bug{"offline export has deleted keys", "node/offline/keys.go", "return d.Covers(key) &&", "return false &&"},
		offlineTests + "TestARecursiveDelete"},
	{bug{"offline export reads no decision", "node/offline/keys.go", "ids[d.ID] = true", "_ = d"},
		offlineTests + "TestARecursiveDelete"},

	{bug{"list leaves a node uninformed", gatewayDeletions, "if *options != nil {", "if true {"},
		deletionTests + "TestAChangeFeedNames"},
	{bug{"history leaves a node uninformed", "gateway/core/historyquery/nodes.go",
		"return record.DeletionsNotInAll(reports)", "return nil"},
		deletionTests + "TestADeletionHoldsFor"},
	{bug{"deletion ends without leveling", gatewayDeletions,
		"if err := c.levelTombstones(ctx, d, swept); err != nil {", "if err := ctx.Err(); err != nil {"},
		deletionTests + "TestADeletionHoldsFor"},
	{bug{"leveling stores no tombstone", gatewayDeletions, "if l.leveling.Covers(keys[i].Key) {", "if false {"},
		deletionTests + "TestADeletionHoldsFor"},
	{bug{"later write hides a deletion", "node/replica/requests.go",
		"b.applyDeletions(slot, req.Key)", "b.sweepKey(slot, req.Key)"},
		deletionTests + "TestALaterWriteHides"},
	{bug{"later copy hides a deletion", "node/replica/upkeep.go", "if b.isDeletedVersion(rec.Key, rec.Version) {", "if true {"},
		deletionTests + "TestALaterWriteHides"},

	{bug{"late write counts as before a deletion", "node/replica/requests.go",
		" && !b.isDeletedVersion(req.Key, rec.Version)", ""},
		deletionTests + "TestNoWriteBelow"},
	{bug{"retired deletion leaves no floor", nodeDeletions, "b.r.promises.raiseFloor(e.Deletion().Version)", ""},
		deletionTests + "TestNoWriteBelow"},
	{bug{"restart forgets the floor", nodeDeletions, "next.Horizon = record.Later(next.Horizon, d.Version)", ""},
		deletionTests + "TestNoWriteBelow"},
	{bug{"new epoch forgets the floor", nodeDeletions, "r.promises.raiseHighest(d.Version)", ""},
		deletionTests + "TestNoWriteBelowADeletionIsAcceptedInTheNextEpoch"},
	{bug{"ended deletions stand after a restart", nodeDeletions, "\tb.removeEndedFromDisk()\n", ""},
		deletionTests + "TestEndedDeletions"},
	{bug{"copy brings a deleted value back", "node/replica/upkeep.go", "rec = b.copyAfterDeletions(rec)", ""},
		deletionTests + "TestACopyOfADeletedValue"},
	{bug{"repair of damage brings a deleted value back", "node/replica/commands.go", "rec := b.copyAfterDeletions(rec)", ""},
		deletionTests + "TestTheRepairOfDamage"},

	{bug{"deletion spares nothing", "hashring/protocol/record/deletion.go", "return !isSpared", "return true || isSpared"},
		deletionTests + "TestADeletionSpares"},
	{bug{"new key deleted without authorization", "gateway/auth/authz/tree.go", "if len(named) > 0 {", "if false {"},
		listTests + "TestADeletionDoesNothing"},
	{bug{"deletion commits behind a release", "gateway/migration/store.go",
		"!view.Locate(span).InRingkv || view.Holds([]ownership.Span{span}, false)", "view == nil"},
		migrationTests + "TestASlowTransaction"},
}

func TestEachBugOfRecursiveDeletesIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, deletionBugs)
}
