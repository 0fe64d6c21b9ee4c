package seeded

import "testing"

// slipSeeds runs seeds of the simulation that play the slip whose name follows, until one fails.
const slipSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -seeds 24 -slips="

// slipBugs let a slip of an operator, or a clock, lose an acknowledged write or a lock.
var slipBugs = []testedBug{
	// A program acts for another cluster.
	{bug{"stray node takes the cluster for its own", "hashring/placement/cluster.go",
		`if d.Cluster != "" && d.Cluster == o.Cluster {`, "if d != nil {"},
		slipSeeds + "foreign-node"},
	{bug{"old nodes join a cluster that an empty node has founded", "hashring/membership/foreign.go",
		"case stored.SameCluster(held):", "case w.o.Memory != nil:"},
		slipSeeds + "power-cut"},
	{bug{"cluster founded by mistake is served", "hashring/membership/foreign.go",
		"> own || (size[rival] == own && 2*len(ids) > own)", "< 0 && 2*len(ids) > own"},
		slipSeeds + "power-cut"},
	{bug{"node that was removed by force frees its slots", "node/repair/drop.go",
		" || r.Lost(r.Self())", ""},
		"./node/repair -run TestANodeThatWasRemovedByForce"},
	{bug{"session ended by another Consul", "gateway/core/sessions/sessions.go",
		"if !view.IsOwnConsul(listed) {", "if len(listed) < 0 {"},
		slipSeeds + "foreign-consul"},

	// A version is taken for the time.
	{bug{"backup goes by the clock", "gateway/handlers/history/cut.go",
		"newest = record.Later(newest, l.Version)", "_ = newest"},
		slipSeeds + "clock-skew"},
	{bug{"backup leaves out keys that are dated far ahead", "gateway/handlers/history/export.go",
		"if err != nil || future.IsZero() {", "if err != nil || q.Most > 0 {"},
		"./gateway/handlers/history -run TestACutHas"},
	{bug{"key that lies ahead pushes the clock", "hashring/protocol/record/clock.go",
		"return c.followers.next(after.HLC, wall)", "return c.present.next(after.HLC+1, after.HLC+c.skew)"},
		"./gateway/core/coordinator -run TestAGatewayThatIsAhead"},
	{bug{"lock leads the ceiling of a node that has restarted", "node/replica/ceilings.go",
		"if r.opt.AfterOlderRelease {", "if r.opt.MaxSkew > 0 {"},
		"./gateway/core/coordinator -run TestNoRestartAndNoWrongClock"},
	{bug{"wrong clock believed", "gateway/core/clusterclock/clusterclock.go",
		"return now.Add(-offset)", "return now"},
		"./gateway/core/clusterclock"},

	// Two values share an index.
	{bug{"write with the index of the stored value accepted", "node/replica/decide.go",
		"case w.Collides:", "case false:"},
		"./gateway/core/coordinator -run TestGatewaysWithTheSameTime"},
	{bug{"collision hidden by anti-entropy", "node/replica/upkeep.go",
		"(rec.Collides(seen.Version) || rec.Collided())", "rec.Collided()"},
		"./gateway/core/coordinator -run TestAValueThatHasCollided"},
	{bug{"collision hidden by a handoff", "node/replica/copy.go",
		"if d.Newest.Collided() {", "if false {"},
		"./gateway/core/coordinator -run TestAValueThatHasCollided"},

	// A value gets a new index long after its collision.
	{bug{"write covered by a value with its index", "node/replica/decide.go",
		"key.Version.HLC == w.Version.HLC && !key.Deleted", "false"},
		"./gateway/core/coordinator -tags=smallring,nomsgpack -run TestAnIndexOutlastsARestart"},
	{bug{"collision left by a write in doubt", "gateway/core/coordinator/outcome.go",
		"if err == nil && held.Collides(write) {", "if false {"},
		"./gateway/core/coordinator -tags=smallring,nomsgpack -run TestAnIndexOutlastsARestart"},
}

func TestEachBugOfSlipsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, slipBugs)
}
