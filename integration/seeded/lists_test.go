package seeded

import "testing"

const (
	listPasses = "gateway/core/coordinator/pass.go"
	listCut    = "gateway/core/coordinator/cut.go"
	nodeHolds  = "node/replica/holds.go"
	listTests  = "./gateway/handlers/consulkv -tags=smallring,nomsgpack -run "
	holdTests  = "./node/replica -tags=smallring,nomsgpack -run "
)

// listBugs make a list show a state that never existed, or let it hurt writers.
var listBugs = []testedBug{
	{bug{"new arrival passed by a list", listPasses, "ages.Records <= elapsed", "false"},
		listTests + "TestAListThatShowsAWrite"},
	{bug{"later value passed by a list", listPasses, "p.reads.differ.Store(true)", "_ = p"},
		listTests + "TestAListThatShowsAWrite"},
	{bug{"record of a late clock counts as old", "node/replica/arrivals.go", "a.batches[n-1].lowest >= lowest {", "false {"},
		holdTests + "TestAListSaysForHowLong"},
	{bug{"page relies on the nodes' ages alone", listPasses, "return p != nil && p.Number > 1", "return false"},
		listTests + "TestAQuietPageEnds"},
	{bug{"first key searched among all tombstones", "gateway/core/foldercache/subfolders.go",
		"return first[:len(first)-1]", `return ""`}, listTests + "TestAListWithASeparatorSkips"},
	{bug{"first key of a subfolder not read again", "gateway/core/foldercache/subfolders.go",
		"u.unknownFirst[subfolder] = true", "kept = append(kept, e)"}, listTests + "TestAListWithASeparatorFollows"},

	{bug{"long list shows a later write", listCut, "if l.c.isAfter(cut, e.Stored) {", "if false {"},
		listTests + "TestAListThatIsTooLong"},
	{bug{"long list goes by its own clock", listCut, "cut.at = p.newest", "_ = cut"}, listTests + "TestALongListHasTheWrite"},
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
