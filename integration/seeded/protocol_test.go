package seeded

import (
	"strings"
	"testing"
)

// protocolBugs are in what nodes and gateways agree on. Each names the arguments of the go test
// that must fail.
var protocolBugs = []testedBug{
	// A corrupt or empty copy wins.
	{bug{"damaged copy answered as absent", "node/replica/report.go",
		"return record.Record{}, store.ErrCorrupt", "return record.Record{Key: key}, nil"},
		"./node/replica ./node/repair -run Damage"},
	{bug{"slot taken over by its only replica with damage", "node/handoff/handoff.go",
		"if err == nil && h.lastCopyDamaged(slot, set) {",
		"if false && h.lastCopyDamaged(slot, set) {"},
		"./node/repair -run TestSlotDoesNotMoveToItsDamage"},
	{bug{"slot taken for empty since nobody knows of anything", "node/handoff/quorum.go",
		"return c.nothingLeft(key)", "return true"},
		"./node/replica ./node/handoff -run TestNodeOnAnotherDisk|TestCompleteWithLostNodes"},
	{bug{"other disk under the same name counted as the one before", "node/replica/peers.go",
		"case p.Node != identity:", `case p.Node == "":`},
		"./node/replica -run TestNodeOnAnotherDisk"},

	// A promise that was made in memory is lost.
	{bug{"reservation not on disk", "node/internal/reservations/reservations.go",
		"stored[i].Ballot = upTo(v)", "_ = i"},
		"./node/replica -run TestAPromiseOutlivesTheReplica"},
	{bug{"promise in memory past the reservation", "node/internal/reservations/reservations.go",
		" || rec.Ballot.After(upTo(v)) {", " {"},
		"./node/replica -run TestAPromiseOutlivesTheReplica"},
	{bug{"promise of a failed write kept", "node/replica/batch.go", "unreserve()", "_ = unreserve"},
		"./node/replica -run TestNoPromiseInMemoryAfterAFailedWrite"},

	// A former owner drops its copy before every owner has settled.
	{bug{"slot freed once one replica is in sync", "node/repair/drop.go",
		"if inSync < len(set.Nodes) ||", "if inSync < 1 ||"},
		"./node/repair -run TestMovedSlotsAreFreed"},

	// The ring changes between an acknowledgement and the move.
	{bug{"key not got before it is used", "node/replica/requests.go",
		"case !s.Ready() && !r.handoff.Has(slot, set, key):", "case false:"},
		"./node/replica -run TestKeyIsCopied"},
	{bug{"replica that was none for a while speaks for that time", "node/handoff/quorum.go",
		"return last != nil && slices", "return last != nil && false && slices"},
		"./node/replica -run TestSince"},
	{bug{"replica sets that aren't asked left out of the rule", "node/handoff/quorum.go",
		"known := c.h.knownSets(c.slot, c.s)",
		`if c.only != nil {
		return []*placement.ReplicaSet{c.only}
	}
	known := c.h.knownSets(c.slot, c.s)`},
		"./node/handoff -run TestCompleteWithLostNodes"},
	{bug{"one answer taken for a majority", "node/handoff/quorum.go",
		"min(len(set.Nodes)/2+1, left)", "min(1, left)"},
		"./node/replica -run TestEpochThatOnly"},
	{bug{"replica set that others have promised is not asked", "node/handoff/quorum.go",
		"		told.add(promised)\n", ""},
		"./node/replica -run TestEpochThatOnly"},
	{bug{"promise not durable", "node/replica/batch.go",
		"b.out.Slots = append(",
		`if s := b.r.slots[slot].Load(); s != nil && !b.states[slot].Ready() {
			b.states[slot], s = s, b.states[slot]
			defer func() { b.r.slots[slot].Store(s) }()
		}
		b.out.Slots = append(`},
		"./node/replica -run TestEpochsAreKeptApart"},
	{bug{"acknowledgements of two epochs counted together", "gateway/core/coordinator/write.go",
		"a.accepted, a.rejected, a.neverHeld, a.collisions = nil, nil, 0, 0", "a.rejected, a.neverHeld = nil, 0"},
		"./gateway/core/coordinator -run TestCopiesInTwoConfigs"},

	// A prefill is trusted too far.
	{bug{"prefilled slot counted without a comparison", "node/handoff/prefill.go",
		"change(&p.prefill)", "change(&p.prefill)\n\t\tp.all = p.all || p.prefill.filled"},
		"./node/replica -run TestWhatChangesDuringAPrefill"},
	{bug{"watermark of a replica that holds the same as a prefilled one ignored", "node/handoff/handoff.go",
		"mine.Watermark = assumed", "_ = assumed"},
		"./node/replica -run TestPrefillRevivesNoCollectedKey"},
	{bug{"collision hidden by a prefill", "node/replica/upkeep.go", " || collidesWithPrefilled)", " || false && collidesWithPrefilled)"},
		"./node/replica -run TestPrefilledValueIsMarkedForACollision"},
	{bug{"later ballot of a derived value left behind", "node/replica/copy.go",
		"case !newest.Derived || newest.Ballot.After(newest.Version):", "case !newest.Derived:"},
		"./node/replica -run TestOnlyBallotsThatAddSomethingMove"},
	{bug{"later ballot of a derived value not read", "node/replica/report.go", "h.Derived && h.Promised &&", "h.Derived &&"},
		"./node/replica -run TestOnlyBallotsThatAddSomethingMove"},

	// A losing write is acknowledged.
	{bug{"older write acknowledged", "node/replica/decide.go",
		"	}\n	return Reject", "	}\n	return Accept"},
		"./node/replica -run TestWhatIsTaken"},
	{bug{"write covered by one that a ballot may have hidden", "node/replica/decide.go",
		"case allowed && w.AskedFirst", "case w.Version.After(key.Fence) && w.AskedFirst"},
		"./node/replica -run TestWhatIsTaken"},
	{bug{"refused write-back counted as held", "gateway/core/coordinator/write.go",
		"case resp.Status == wire.OK, a.op",
		"case resp.Status == wire.OK, a.op == wire.OpWriteBack && resp.Status == wire.Rejected, a.op"},
		"./gateway/core/coordinator -run TestARefusedReadRepair"},
	{bug{"ballots left behind by a handoff", "node/replica/pages.go",
		"d.Newest = record.Newer(d.Newest, rec)",
		`rec.Ballot = record.Version{}
		d.Newest = record.Newer(d.Newest, rec)`},
		"./node/replica -run TestHandoffsBring"},
	{bug{"ballots left behind by those who hold the same", "node/replica/report.go",
		"if !r.store.Plain(slot) {", "if false {"},
		"./node/replica -run TestWhoHoldsTheSame"},
	{bug{"other watermark taken for the same", "node/replica/report.go",
		` + store.Fingerprint("", s.Watermark, true)`, ""},
		"./node/replica -run TestWhoHoldsTheSame"},
	{bug{"what is the same and not told of taken for deleted", "node/replica/pages.go",
		"if !found && (p.Same || ", "if !found && ("},
		"./node/replica -run TestWhoHoldsTheSame"},
	{bug{"ballots of a key that is here left behind", "node/replica/upkeep.go",
		" && !rec.Ballot.After(own.Ballot) {", " {"},
		"./node/replica -run TestHandoffOfAHeldKey"},
	{bug{"copy under a ballot counted as accepted", "node/replica/held.go",
		"return ok && was == acceptance{v, epoch}", "return !ok || was == acceptance{v, epoch}"},
		"./gateway/core/coordinator -run TestBallotsLeftBehind"},
	{bug{"mismatch reported before what it saw is held by a quorum", "gateway/core/coordinator/change.go",
		"next := f(held)",
		`next := f(held)
		if next == nil {
			return before, nil
		}`},
		"./gateway/core/coordinator -run TestMismatch"},

	// A write that somebody may see is taken for one without effect, or the other way round.
	{bug{"write without a query covered", "node/replica/decide.go",
		"case allowed && w.AskedFirst && ", "case allowed && "},
		"./node/replica -run TestRefusedWrites"},
	{bug{"never said of what may have been held before a restart", "node/replica/held.go",
		"k = &versions{since: seen}", "k = &versions{}"},
		"./node/replica -run TestPastsDoNotOutlive"},
	{bug{"never said of what was forgotten since there was too much", "node/replica/held.go",
		"		k.since = k.held[0].version\n", ""},
		"./node/replica -run TestLongPasts"},
	{bug{"never said of a copy of another replica", "node/replica/held.go",
		`	return wire.HeldUnknown
		}`,
		"}"},
		"./node/replica -run TestRefusedWrites"},
	{bug{"never said below a ballot", "node/replica/held.go", " && !own.Ballot.After(v)", ""},
		"./node/replica -run TestRefusedWrites"},
	{bug{"never said below the write fence", "node/replica/held.go", " && v.After(fence)", ""},
		"./node/replica -run TestRefusedWrites"},
	{bug{"never said after a past with a gap", "node/replica/held.go",
		"if k == nil || k.held[len(k.held)-1].version != newest {", "if k == nil {"},
		"./node/replica -run TestBrokenPasts"},
	{bug{"copy of another replica counted as accepted", "node/replica/upkeep.go",
		"tenure{version: rec.Version}", "tenure{rec.Version, true, b.state(slot).Promised.Epoch}"},
		"./node/replica -run TestRefusedWrites"},
	{bug{"what was accepted in an earlier epoch counted in this one", "node/replica/held.go",
		"t.accepted && t.epoch == epoch", "t.accepted"},
		"./node/replica -run TestAcceptedInOneEpoch"},
	{bug{"refused before what that rests on is durable", "node/replica/commit.go",
		"b := r.judge(items...)\n	err := b.apply()",
		`b := r.judge(items...)
	for _, it := range items {
		if it.answer.Status == wire.Rejected {
			it.respond(it.answer)
			it.respond = func(wire.Response) {}
		}
	}
	err := b.apply()`},
		"./node/replica -run TestRefusalsWait"},
	{bug{"refused by what could not be stored", "node/replica/commit.go",
		"err != nil {\n\t\t\talone :=", "err != nil && it.answer.Status == wire.OK {\n\t\t\talone :="},
		"./node/replica -run TestRefusalsWait"},
	{bug{"one replica too few that never held it", "gateway/core/coordinator/write.go",
		"a.neverHeld >= n-majority(n)+1", "a.neverHeld >= n-a.o.quorumSize+1"},
		"./gateway/core/coordinator -run TestWhatBecomes"},
	{bug{"copies in earlier epochs overlooked", "gateway/core/coordinator/write.go",
		"a.op == wire.OpWrite && !a.inEarlierEpoch && ", "a.op == wire.OpWrite && "},
		"./gateway/core/coordinator -run TestWhatBecomes"},
	{bug{"put that doesn't ask first while a replica is silent", "gateway/core/coordinator/write.go",
		"if !replica.Passing || o.c.peers.Silent(replica.ID) ||",
		"if !replica.Passing && o.c.peers.Silent(replica.ID) ||"},
		"./gateway/core/coordinator -run TestPutAsksFirst"},
	{bug{"put that doesn't ask first while a replica takes nothing", "gateway/core/coordinator/write.go",
		" || o.c.refusingNodes.has(replica.ID)", ""},
		"./gateway/core/coordinator -run TestPutAsksFirst"},
	{bug{"second attempt below what beat the first", "gateway/core/coordinator/round.go",
		"o.highestSeen = record.Later(o.highestSeen, resp.Version)", "_ = record.Later(o.highestSeen, resp.Version)"},
		"./gateway/core/coordinator -run TestWhatBecomes|TestPutThatComesTooLate"},

	// Versions begin again, or are used twice.
	{bug{"clock begins at the wall after a restart", "node/replica/replica.go",
		"opt.Clock.Observe(st.MaxVersion())", "_ = st.MaxVersion()"},
		"./node/replica -run TestClockGoesOn"},
	{bug{"clock begins again under the same name", "hashring/protocol/record/clock.go",
		"s.last, s.writer = 0, renamed(s.writer)", "s.last = 0"},
		"./hashring/protocol/record"},

	// A version from the future.
	{bug{"version from the future taken", "node/replica/requests.go", "return far", "return false"},
		"./node/replica -run Far"},
	{bug{"successor of a version from the future refused", "hashring/protocol/record/clock.go",
		"max(hlc(now), base.HLC)", "hlc(now)"},
		"./node/replica -run Far"},
	{bug{"clock that ran ahead stays there", "hashring/protocol/record/clock.go",
		"if s.last >= limit {", "if s.last+1 == 0 {"},
		"./hashring/protocol/record"},

	// A tombstone is dropped too early.
	{bug{"write fence not minded", "node/replica/decide.go",
		"allowed := w.Version.After(key.Fence) && ", "allowed := "},
		"./node/replica -run TestWhatIsTaken"},
	{bug{"watermark without a fence", "node/replica/upkeep.go",
		"if req.Ballot.After(s.Fence) {", "if req.Ballot.IsZero() {"},
		"./node/replica -run TestWatermarkNeedsAFence"},
	{bug{"watermark told before all replicas hold what is below it", "node/repair/tombstones.go",
		"wire.Request{Op: wire.OpFence, Ballot: upTo}); err != nil {",
		"wire.Request{Op: wire.OpFence, Ballot: upTo}); err != nil && r == nil {"},
		"./node/repair -run TestNothingIsCollectedUntil"},
	{bug{"watermark not moved by a handoff", "node/replica/pages.go",
		"highest = record.Later(highest, p.Watermark)", "_ = p"},
		"./node/replica -run TestHandoffsBring"},

	// What is damaged is replaced by something that was not the newest.
	{bug{"damage replaced under a version that others don't keep to", "node/repair/damage.go",
		"Op: wire.OpPrepare, ReplicaSet: set, Key: key, Ballot: ballot,",
		"Op: wire.OpRead, ReplicaSet: set, Key: key,"},
		"./node/repair -run TestOthersRefuseWhatWasLost"},
	{bug{"damage replaced before a lost promise has passed", "node/repair/damage.go",
		"time.Since(d.began) < d.r.Options().MaxSkew", "d.began.IsZero()"},
		"./node/repair -run TestWhatAClockAhead"},
	{bug{"damage replaced by what one other replica holds", "node/repair/damage.go",
		"if promised < min(len(set.Nodes)/2+1, len(others)) {", "if promised < 1 {"},
		"./node/repair -run TestDamageWaitsForAMajority"},

	// A stale node pushes what others have deleted or replaced.
	{bug{"older record taken over a newer one", "node/replica/upkeep.go",
		"newer := rec.Version.After(seen.Version)",
		"newer := rec.Version != seen.Version && !rec.Version.IsZero()"},
		"./node/repair -run TestCollectionIsCutOff|TestNothingIsCollectedUntil"},
	{bug{"tombstone taken for a lack", "node/replica/pages.go",
		"if held[i] = rec; rec.Version.After(d.Newest.Version) {",
		`if held[i] = rec; !rec.Exists() {
			continue
		} else if rec.Version.After(d.Newest.Version) {`},
		"./node/repair -run TestReplicasConverge|TestNodeThatWasAway"},

	// An empty answer of Consul is taken for the truth.
	{bug{"empty answer believed", "hashring/membership/nodes.go",
		"k.Unlisted, k.Failing = true, true", "delete(n.known, k.ID)"},
		"./hashring/membership -run TestHowNodesAre"},
	{bug{"quorum of those that pass", "gateway/core/coordinator/register.go",
		"o.set, o.replicas = set, replicas",
		`var up []placement.Replica
	for _, replica := range replicas {
		if replica.Passing {
			up = append(up, replica)
		}
	}
	replicas = up
	o.set, o.replicas = set, replicas`},
		"./gateway/core/coordinator -run TestOwnersThatDoNotPass"},
	{bug{"new cluster begun while a placement may be remembered", "node/controller/propose.go",
		"case len(silent) > 0:", "case len(silent) < 0:"},
		"./node/controller -run TestPropose|TestControllerDoesNotBeginAnew"},

	// A reply is taken for that to another request.
	{bug{"round used again while replies are on their way", "gateway/core/coordinator/round.go",
		`if len(r.replies) < r.pending {
		return false
	}
	for range r.pending {`,
		"for range min(r.pending, len(r.replies)) {"},
		"./gateway/core/coordinator -run TestLateReplies -timeout 1m"},
	{bug{"round used again while its timer's mark is among the replies", "gateway/core/coordinator/round.go",
		"if r.timer.Stop() {", "if r.timer.Stop(); r.o != nil {"},
		"./gateway/core/coordinator -run TestSlownessIsNobodysElse -timeout 1m"},

	// Part of a write takes effect, later or twice.
	{bug{"write tried under another version while a copy is stored", "gateway/core/coordinator/write.go",
		"return !a.stored && !a.copyInDoubt }", "return true }"},
		"./gateway/core/coordinator -run TestNoUpdateIsLost|TestLinearizable"},
	{bug{"partial write reported as nothing", "gateway/core/coordinator/outcome.go",
		"(res != unknown && !a.copyInDoubt)", "res != unknown"},
		"./gateway/core/coordinator -run LeavesTheOutcomeUnknown|LeaveTheOutcomeUnknown"},
	{bug{"body cut short stored as a value", "gateway/httpapi/body.go",
		`case err != nil:
			return nil, BadRequest.WithDetail(
				"the body was`,
		`case err != nil && len(value) > 0:
			return value, nil
		case err != nil:
			return nil, BadRequest.WithDetail(
				"the body was`},
		"./gateway/httpapi -run TestBadInput|TestAbortedWrites"},

	// A deleted key is back in the past.
	{bug{"copies count though the slot was away", "node/replica/state.go",
		"next.Since, next.Copied = time.Time{}, Copied{}", "next.Since = time.Time{}"},
		"./node/replica -run TestCopiesCount"},

	// A list lacks a key, or shows one that the next read misses.
	{bug{"what one replica alone holds is listed", "gateway/core/internal/listmerge/listmerge.go",
		"return newest, same >= s.quorum(len(set.Nodes))", "return newest, same >= 1"},
		"./gateway/core/coordinator -run TestListShowsNothing"},
	{bug{"tombstones left out though the sums differ", "gateway/core/internal/listmerge/sums.go",
		"ok = ok && sums[a][b] == sums[b][a]", "_, _ = a, b"},
		"./gateway/core/coordinator -run TestAListWithSumsShowsNothing"},
	{bug{"tombstone below a ballot or a transaction summed", "node/replica/list.go",
		"lockBytes = maxLockBytes\n\t\t} else if !k.Damaged", "lockBytes = maxLockBytes\n\t\t}\n\t\tif !k.Damaged"},
		"./gateway/core/coordinator -run TestARoundWithSums"},
	{bug{"replica that has freed its slot counted", "gateway/core/internal/listmerge/coverage.go",
		"ok && h.Since <= past.Epoch {",
		"ok || s.Parts[identity] != nil && h.Since <= past.Epoch {"},
		"./gateway/core/internal/listmerge -run TestNames"},
	{bug{"one of the earlier replicas is enough", "gateway/core/internal/listmerge/coverage.go",
		"if told < majority(len(past.Nodes)) {", "if told < 1 {"},
		"./gateway/core/internal/listmerge -run TestNames"},

	// A client waits for a change that has happened.
	{bug{"watch noted after the read", "gateway/core/watch/topic.go",
		`t.arm()
		t.changed = false
		recheck, err := t.read(ctx, func(node string) bool { return t.armed[node] })`,
		`t.changed = false
		recheck, err := t.read(ctx, nil)
		t.arm()`},
		"./integration/simulation -run ^TestSimulation$ -seeds 30"},
	{bug{"lost connection taken for silence", "gateway/core/watch/topic.go",
		"t.changed = true", "t.changed = t.changed || reply.Err == nil"},
		"./integration/simulation -run ^TestSimulation$ -seeds 30"},
	{bug{"message during a read dropped", "gateway/core/watch/topic.go",
		"t.take(ctx, pause, false)",
		`for len(t.replies) > 0 {
			delete(t.armed, (<-t.replies).Node)
		}
		t.take(ctx, pause, false)`},
		"./integration/simulation -run ^TestSimulation$ -seeds 30"},
	{bug{"unsettled record forgotten", "gateway/core/coordinator/feedread.go",
		"answer.Records = position.With(p.Records)", "answer.Records = p.Records"},
		"./gateway/core/coordinator -run TestChangesHaveAWrite"},
	{bug{"unknown epoch ignored", "gateway/core/coordinator/feedread.go",
		"if r.next.Epoch <= r.s.View.Epoch() {", "if true {"},
		"./gateway/core/coordinator -run TestChangesWithAnOldPlacement"},
	{bug{"epoch of a lost placement taken for a known one", "gateway/core/coordinator/feedread.go",
		"if r.next.Epoch <= r.s.View.Epoch() {", "if r.next.Epoch <= r.s.View.Generation() {"},
		"./gateway/core/coordinator -run TestChangesWithAnotherPlacement"},
	{bug{"unknown epoch ignored by a poll of feeds", "gateway/core/coordinator/feedpoll.go",
		"isViewOld || report.Epoch > s.View.Epoch()", "false"},
		"./gateway/core/coordinator -run TestPollsHideNothing"},
	{bug{"unsettled record forgotten by a poll of feeds", "gateway/core/internal/listmerge/trail.go",
		"if len(feed.unsettled) > 0 {", "if false {"},
		"./gateway/core/coordinator -run TestPollsHideNothing"},
	{bug{"one change feed is enough", "gateway/core/internal/listmerge/layout.go",
		"return spare >= 0", "return spare >= -1"},
		"./gateway/core/coordinator -run TestChangesOutlive"},
	{bug{"restarted node rejoins with other records", "gateway/core/internal/listmerge/comparison.go",
		"c.Answers[j].Sums[n] == newcomer.Sums[w]", "n+w >= 0"},
		"./gateway/core/coordinator -run TestARestartedNode"},
	{bug{"restarted node rejoins without a witness of each slot", "gateway/core/internal/listmerge/layout.go",
		"return s.haveOfEachSlot(s.layout().generations[0], 1, has)", "return true"},
		"./gateway/core/coordinator -run TestRestartedNodesNeed"},
	{bug{"tombstones left out of a folder's sums", "node/replica/follow.go",
		"if !k.Damaged && !k.Version.IsZero() {", "if !k.Damaged && !k.Version.IsZero() && !k.Deleted {"},
		"./gateway/core/coordinator -run TestARestartedNode"},
	{bug{"restarted node keeps quiet about an intent", "node/replica/follow.go",
		"if isNew && (k.Marked || k.Damaged) {", "if isNew && k.Damaged {"},
		"./gateway/core/coordinator -run TestARestartedNode"},
	{bug{"restarted node keeps quiet about a write during its walk", "node/replica/follow.go",
		"append(keys, stored...)", "append(keys, stored[:0]...)"},
		"./node/replica -run TestARestartedNode"},
	{bug{"cached folder served without a read", "gateway/core/foldercache/folder.go",
		"f.readAfter(ctx, f.Now(), onlyKeys)", "f.readAfter(ctx, 0, onlyKeys)"},
		"./integration/simulation -run ^TestSimulation$ -seeds 30"},
	{bug{"nobody told of a later epoch", "node/replica/batch.go",
		"b.promised), moved)", "b.promised), moved[:0])"},
		"./node/replica -run TestWatchesAreToldOfALaterEpoch"},
}

func TestEachBugOfTheProtocolIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, protocolBugs)
}

// A testedBug names the tests that are to notice it.
type testedBug struct {
	bug
	tests string
}

func mustNotice(t *testing.T, bugs []testedBug) {
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) { b.mustBeNoticed(t, strings.Fields(b.tests)...) })
	}
}
