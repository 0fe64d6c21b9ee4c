package seeded

import "testing"

// statusSeeds runs seeds of the simulation whose first fault has the name that follows, until one fails.
const statusSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -seeds 24 -status="

// healthCase runs the case of a gateway's health whose name follows.
const healthCase = "./deploy/ringkv/clustercmd -run ^TestHealthSaysWhatClientsGet$/"

// statusBugs turn a full disk into an outage, or let the status say what isn't so.
var statusBugs = []testedBug{
	// The cluster fills its disks by itself.
	{bug{"node evicted although its copies don't fit", "node/controller/room.go",
		"return names(lacking)", "return names(lacking[:0])"},
		statusSeeds + "eviction"},

	// The advice leads nowhere.
	{bug{"outdated node is only called down", "node/server/outdated.go", "n.marks.NoteRefusal(ctx)", ""},
		"./integration/inprocess -run TestAdviceOnRestoredSnapshots"},
	{bug{"refusal of a clone lasts", "node/highwater/keeper.go", `next.Refused = ""`, ""},
		"./integration/inprocess -run TestTheRefusalOfAClone"},
	{bug{"lost disks get no advice without a placement", "gateway/monitor/diagnosis/outdated.go", " && m.Disk == n.Disk", ""},
		"./integration/inprocess -run TestAdviceOnTwoLostDisks"},
	{bug{"unknown path is an empty folder", "gateway/httpapi/router.go",
		`strings.Contains(c.Request.URL.Path, "/v1/kv/")`, "false"},
		"./integration/inprocess -run TestAnAddressWithAnUnknownPath"},
	{bug{"lack of inodes doesn't show", "node/store/jsonstore/segment.go", "free > s.reserve.Size()", "free < 0"},
		"./node/store/jsonstore -run TestRefusedWritesShow"},

	// A full disk ends reads, or deletes.
	{bug{"no reserve", "node/store/jsonstore/room.go", "min(want, size/maxReserveShare)", "min(want, 0)"},
		"./node/store/jsonstore -run TestDeletesAndDropsEndAFullDisk"},
	{bug{"promises and tombstones get nothing of the reserve", "node/store/jsonstore/room.go",
		"store.ForMetadata: reserve.Metadata,", "store.ForMetadata: reserve.Value + 1,"},
		statusSeeds + "occupied"},
	{bug{"sparse reserve counts as room", "node/store/internal/reserve/grow.go",
		"return err == nil && allocated < length", "return err == nil && allocated < 0"},
		"./node/store/jsonstore -run ^TestAStartFillsASparseReserve$"},
	{bug{"transaction spends the reserves on old values", "gateway/core/coordinator/room.go",
		"const maxReplacedWhenFull = 512 << 10", "const maxReplacedWhenFull = record.MaxReplacedBytes"},
		"./gateway/core/coordinator -run ^TestAnAtomicDeleteOnFullDisksLeavesItsKeysUsable$"},
	{bug{"intent without room for its end", "node/replica/intentroom.go",
		"need := 2 * len(own.Value)", "need := 0"},
		"./gateway/core/coordinator -run ^TestAnAtomicDeleteOnFullDisksLeavesItsKeysUsable$"},
	{bug{"rm -r deletes a value that its plan hasn't seen", "gateway/handlers/apply/recurse.go", "NameAfter: seen.UpTo, ", ""},
		"./deploy/ringkv/changecmd -run ^TestRmKeepsWhatItsPlanHasNotSeen$"},

	// The status counts a replica that doesn't serve, or a copy that isn't there.
	{bug{"node that lacks writes counts as a copy", "gateway/core/internal/listmerge/copies.go",
		"if !a.Condition.IsBehind(slot) {", "if true {"},
		statusSeeds + "no-peers"},
	{bug{"slow disk counts as serving", "hashring/protocol/wire/condition.go",
		"case c != nil && c.SyncTime >= timeout:", "case false:"},
		statusSeeds + "slow-fsync"},
	{bug{"node whose clock is behind counts as serving", "hashring/protocol/wire/condition.go",
		"case c != nil && now.After(c.Horizon):", "case false:"},
		statusSeeds + "clock-behind"},
	{bug{"fewer nodes than replicas are well", "gateway/monitor/diagnosis/diagnosis.go",
		"copies == s.Copies && copies < s.Wanted {", "copies == s.Copies && copies < min(s.Wanted, len(doc.Nodes)) {"},
		statusSeeds + "too-few"},

	// A gateway's health isn't what its clients get.
	{bug{"refused gateway is ready", "gateway/server/readiness.go", "if len(l.outages) == 0 && len(l.view.Down()) == 0 {", "if true {"},
		healthCase + "revoked_key"},
	{bug{"gateways take a shared fault for their own", "gateway/server/links.go",
		"answers = answers && n.Answers", "answers = answers && n.ID != \"\""},
		healthCase + "two_of_four_nodes_hang"},
	{bug{"folder in Consul counts as served while Consul is down", "gateway/migration/failing.go",
		"consulFails := <-consulErr != nil", "consulFails := <-consulErr != nil && false"},
		healthCase + "a_folder_in_Consul"},
	{bug{"any 404 is a Consul agent", "deploy/ringkv/internal/client/probe.go", "	return stranger", "	return agent"},
		"./deploy/ringkv -run ^TestConsulsVariables$"},
}

func TestEachBugOfTheStatusIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, statusBugs)
}
