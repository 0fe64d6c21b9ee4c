package seeded

import (
	"testing"
)

// pastBugs are in how nodes and gateways find out what keys were.
var pastBugs = []testedBug{
	// A node tells something else than what it held.
	{bug{"first line counts",
		"node/store/jsonstore/internal/versionindex/collector.go",
		"last.compare(e) < 0", "last.compare(e) > 0"},
		"./node/store -run TestEngines/./DoesItKnowThePast"},
	{bug{"value that was stored again isn't told twice",
		"node/store/jsonstore/internal/versionindex/entry.go",
		"if !e.Origin.IsZero() {", "if e.NoValue {"},
		"./node/store -run TestEngines/./DoesItKnowThePast"},
	{bug{"line with a ballot alone ignored",
		"node/store/jsonstore/internal/versionindex/entry.go",
		"e.Version = p.Ballot", "return"},
		"./node/store -run TestEngines/./DoesItKnowThePast"},
	{bug{"line with a ballot alone told",
		"node/store/jsonstore/internal/versionindex/collector.go",
		"return e.NoValue }", "return e.NoValue && c == nil }"},
		"./node/store -run TestEngines/./DoesItKnowThePast"},
	{bug{"file from before a drop counts", "node/store/jsonstore/source.go",
		"return !src.made.Before(c.Dropped)", "return true"},
		"./node/store -run TestEngines/./DoesItKnowThePast"},
	{bug{"copies from before a drop count", "node/store/jsonstore/source.go",
		"return src.made.Equal(c.Copied)", "return true"},
		"./node/store/jsonstore -run TestCopiesTellThePast"},
	{bug{"old file counts though the ones beside it are gone",
		"node/store/jsonstore/internal/retention/archive.go",
		" || !f.Time.After(a.since)", ""},
		"./node/store/jsonstore/internal/retention -run TestHistoryBeginsAfterALostFile"},

	// A node speaks for a time that it knows too little of.
	{bug{"slot that moved while a node was reading counts", "node/replica/coverage.go",
		" || hold(slot, s) != hold(slot, before.states[slot])", ""},
		"./node/replica -run TestPast"},
	{bug{"replica that came late speaks", "gateway/past/merge.go",
		"late.After(since)", "late.Before(since)"},
		"./gateway/past"},
	{bug{"clocks taken for equal", "gateway/past/merge.go",
		"since.Add(Margin(u.MaxSkew))", "since"},
		"./gateway/past"},
	{bug{"replica that isn't in sync speaks", "gateway/past/merge.go",
		"a.Same && !slices", "a.Same || !slices"},
		"./gateway/past"},
	{bug{"lines of a replica that doesn't speak count", "gateway/past/merge.go",
		"u.covers(node, hashring.SlotOf(l.Key))", "u.Answers[node] != nil"},
		"./gateway/past"},
	{bug{"one replica is enough", "gateway/past/merge.go",
		"majority := len(replicas)/2 + 1", "majority := 1"},
		"./gateway/past"},

	// The answers of several nodes become a wrong one.
	{bug{"oldest line counts", "gateway/past/merge.go",
		"b.Version.Compare(a.Version)", "a.Version.Compare(b.Version)"},
		"./gateway/past"},
	{bug{"origin decides", "gateway/past/merge.go",
		"b.Version.Compare(a.Version)",
		"cmp.Or(b.Origin, b.Version).Compare(cmp.Or(a.Origin, a.Version))"},
		"./gateway/history -run TestThePastIsComplete"},
	{bug{"damaged line in place of a whole one", "gateway/past/merge.go",
		"flaw(a)-flaw(b)", "flaw(b)-flaw(a)"},
		"./gateway/past"},
	{bug{"answer goes on where a node has stopped", "gateway/past/merge.go",
		"a.Next.Compare(*next) < 0", "a.Next.Compare(*next) > 0"},
		"./gateway/past"},
	{bug{"page ends between a base and its time", "gateway/past/merge.go",
		"Place{l.Key, record.Later(l.Version, q.From)}", "Place{l.Key, l.Version}"},
		"./gateway/past"},
	{bug{"one replica's earlier value is enough for a changed key", "gateway/past/merge.go",
		"return n > len(replicas)/2", "return n > 0"},
		"./gateway/history -run TestChanged"},
	{bug{"current values not copied from a replica that is behind", "node/repair/backfill.go",
		"same[at.slot] = false", "same[at.slot] = true"},
		"./node/repair -run TestAValueIsCopied"},
	{bug{"time answered that hasn't come", "gateway/history/moment.go",
		"at.Time().After(now.Add(past.Margin(s.MaxSkew)))", "now.Add(past.Skew).IsZero()"},
		"./gateway/history -run TestAt"},
}

func TestEachBugOfThePastIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, pastBugs)
}
