package seeded

import (
	"fmt"
	"testing"
)

// historySeeds runs seeds of the simulation until one fails, beginning with one whose oracle has noticed the bug.
func historySeeds(first int) string {
	return fmt.Sprintf("./integration/simulation -run ^TestSimulation$ -status=false -from %d -seeds 40", first)
}

// voidBugs make history disagree with what clients were told.
var voidBugs = []testedBug{
	// A record that has had no effect stays in history.
	{bug{"rejected write gets no void", "gateway/core/coordinator/outcome.go",
		"o.voidWrite(sent.Version, held.Version)", "_ = sent"}, historySeeds(8)},
	{bug{"write that nobody has seen gets no void", "gateway/core/coordinator/write.go",
		"a.o.voidWrite(a.rec.Version, a.o.highestSeen)", "_ = a"}, historySeeds(22)},
	{bug{"rewrite that missed its quorum gets no void", "gateway/core/coordinator/proposal.go",
		"p.noteMissedRewrite(a.rec.Version)", "_ = a"}, historySeeds(2)},
	{bug{"new index of a collided write gets no void", "gateway/core/coordinator/proposal.go",
		"p.noteMissedRewrite(p.reindexed)", "_ = a"},
		"./gateway/core/coordinator -run TestALoserIsNotInHistoryAtItsNewIndex"},

	// An acknowledged write is missing, or in the wrong place.
	{bug{"line replaced within its batch", "node/replica/batch.go",
		"b.out.Old = append(b.out.Old, old)", "_ = old"}, historySeeds(11)},
	{bug{"overlapped write keeps no line", "node/replica/requests.go",
		"b.keepOld(own, rec)", "error(nil)"}, historySeeds(8)},
	{bug{"write that a ballot has built on stays on one replica", "gateway/core/coordinator/outcome.go",
		"o.keepWrite(sent)", "_ = sent"}, historySeeds(8)},
	{bug{"plain write that a ballot has skipped counts as committed", "hashring/protocol/lineage/lineage.go",
		"case isChosen && n.descent == skips:\n\t\t\treturn Rejected", "case n.descent == skips:\n\t\t\tcontinue"}, historySeeds(20)},

	// A query misreads the lines.
	{bug{"line of another replica outranks its void", "hashring/protocol/asof/merge.go",
		"return -1", "return 5"}, historySeeds(2)},
	{bug{"line of the same node outranks its void", "node/store/jsonstore/internal/versionindex/entry.go",
		"func (e *Entry) merit() byte {", "func (e *Entry) merit() byte {\n\tif e.Void {\n\t\treturn 1\n\t}"}, historySeeds(11)},
	{bug{"line below a void not asked for", "gateway/core/historyquery/voids.go",
		"if void.Version.After(q.From) {", "if void.Void {"}, historySeeds(13)},
	{bug{"renewal stands for the first write", "node/store/jsonstore/internal/versionindex/entry.go",
		" && l.Expires == 0", ""}, historySeeds(8)},
}

func TestEachBugOfVoidsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, voidBugs)
}
