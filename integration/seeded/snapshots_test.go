package seeded

import "testing"

const (
	snapshotSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -seeds 24 -snapshots"
	keeperFile    = "node/highwater/keeper.go"
)

// snapshotBugs let a data directory that was put back serve, or refuse an intact one.
var snapshotBugs = []testedBug{
	{bug{"restored disk serves", keeperFile, "version.After(k.known) {", "version.After(k.known) && false {"},
		snapshotSeeds},
	{bug{"mark that was sent isn't noted", keeperFile,
		"next.Disks[k.o.Disk], k.known = version, version", "next.Disks[k.o.Disk] = version"},
		snapshotSeeds},
	{bug{"empty disk compared with the mark of the lost one", keeperFile, "version := stored.Disks[k.o.Disk];",
		`version := record.Later(stored.Disks[k.o.Disk], stored.Disks["disk0"]);`},
		snapshotSeeds},
	{bug{"mark compared with the present version", keeperFile,
		"version.After(k.known) {", "version.After(k.o.MaxVersion()) {"},
		"./integration/inprocess -run TestSnapshotThatIsNoticedLate"},
	{bug{"no mark at the stop", keeperFile, "attempt = context.WithoutCancel(ctx)", "break"},
		"./integration/inprocess -run TestSnapshotJustBeforeAStop"},
	{bug{"start goes on without the mark", "node/server/outdated.go",
		"behind := n.marks.Check(ctx); behind != nil", "behind := ctx.Err(); behind != nil"},
		"./integration/inprocess -run TestSnapshotOfOneNode"},
	{bug{"outdated node drains", "node/server/outdated.go", "n.Abort(", "n.Fail("},
		"./integration/inprocess -run TestSnapshotThatIsNoticedLate"},
	{bug{"newest version counts before it is durable", "node/store/jsonstore/write.go",
		"s.options.At(PointAppend)", "s.observe(all[len(all)-1].Newest())"},
		"./node/store/jsonstore -run TestMaxVersionOutlastsItsRecord"},
}

func TestEachBugOfSnapshotsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, snapshotBugs)
}
