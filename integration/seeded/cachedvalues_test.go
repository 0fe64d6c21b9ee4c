package seeded

import "testing"

// cachedValueBugs are in the reads that do without values, and in batches of reads.
var cachedValueBugs = []testedBug{
	{bug{"cached value served for a newer version", "gateway/core/coordinator/unneeded.go",
		"rec.Version != cached.Version", "cached.Version.After(rec.Version)"}, importSeeds},
	{bug{"cached value served without a quorum", "gateway/core/coordinator/read.go",
		"\to.useValueCache()\n", "\tif o.useValueCache(); o.cached != nil {\n\t\treturn *o.cached, nil\n\t}\n"}, importSeeds},
	{bug{"ballot runs without the cached value", "gateway/core/coordinator/proposal.go",
		"fillFromCache(&resp.Record, p.cached)", ""}, importSeeds},
	{bug{"value that may be equal left out", "node/replica/read.go", " && req.Unneeded.Unlike != h.ValueHash", ""},
		"./gateway/core/coordinator -run TestAWriteFetchesTheOldValue"},
	{bug{"batch read settled without a quorum", "gateway/core/coordinator/readbatch.go", " && r.isChosen(r.need)", ""},
		"./gateway/core/coordinator -run TestABatchLeavesDisputedKeys"},
	{bug{"versions of a second pass not compared", "gateway/core/kv/batchread.go",
		"rec.Version != p.held[chunk[i]].Version", "chunk[i] == \"\""},
		"./gateway/core/kv -run TestASnapshotOfSingleKeys"},
}

func TestEachBugOfCachedValuesIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, cachedValueBugs)
}
