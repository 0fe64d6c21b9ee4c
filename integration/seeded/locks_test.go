package seeded

import "testing"

// lockSeeds runs the seeds of the simulation that have locks, until one fails.
const lockSeeds = "./integration/simulation -run ^TestSimulation$ -locks -seeds 100"

// lockBugs are in locks, in the writes that they fence, and in the outcome of a lost race.
var lockBugs = []testedBug{
	// A fenced write lands after the next holder has read its key.
	{bug{"intent passed by reads", "node/replica/read.go",
		`if b.forgetAccepted(req.Key); req.Transaction {
			b.noteAccepted(req.Key, req.Ballot, ofTransaction)
		}
		b.hasLockOrIntent = true
	} else if key.Accepted {`,
		`b.hasLockOrIntent = true
	}
	if key.Accepted {`},
		"./gateway/core/coordinator -run TestNoReadPassesAnIntent"},
	{bug{"intent on a collected key passed by reads", "gateway/core/coordinator/read.go",
		"f.collected && !f.blockedByBallot", "f.collected"},
		lockSeeds},
	{bug{"intent passed by read repair", "gateway/core/coordinator/read.go",
		"case f.blockedByBallot || belowFloor ||", "case belowFloor ||"},
		"./gateway/core/coordinator -run TestIntentsThatCheckEachOther"},
	{bug{"intent passed by lists", "node/replica/list.go",
		"r.accepted.counts(rec.Key, rec.Version, rec.Ballot, s.Promised.Epoch) {",
		"s.Promised.Epoch+1 > 0 {"},
		"./gateway/core/coordinator -run TestNoReadPassesAnIntent"},
	{bug{"intent passed by cached lists", "gateway/core/internal/listmerge/listmerge.go",
		"if !ballot.After(newest.Version) || ", "if true || "},
		"./gateway/core/coordinator -run TestNoReadPassesAnIntent"},
	{bug{"checked keys read before the intent", "gateway/handlers/consulkv/txn_run.go",
		"if intent == (authz.Intent{}) {",
		`if intent.Checks {
		early, err := s.snapshot(ctx, t, reads, consistent)
		if err != nil {
			return record.Version{}, err
		}
		change = func(held record.Record) (*record.Record, error) {
			early.Held[key] = held
			if next := t.apply(early.Held); len(next) > 0 {
				return &next[0], nil
			}
			return nil, nil
		}
	}
	if intent == (authz.Intent{}) {`},
		lockSeeds},

	// A write takes a lock from its holder.
	{bug{"lock dropped by a conditional write", "gateway/core/coordinator/change.go",
		"after.Lock = before.LockAfterWrite(", "_ = before.LockAfterWrite("},
		"./gateway/core/coordinator -run TestWhichWritesKeepALock"},
	{bug{"lock that a plain write has read is replaced", "gateway/core/coordinator/replace.go",
		"|| (present.Lock != nil && present.Locked(c.clock.Now())) {", "{"},
		"./gateway/core/coordinator -run TestWhichWritesKeepALock"},
	{bug{"ceiling not noted", "node/replica/read.go",
		"r.RaiseCeiling(slot, ceiling)", ""},
		"./gateway/core/coordinator -run TestALateWriteDoesNot"},
	{bug{"ceiling exceeded by its own write", "gateway/core/coordinator/replace.go",
		"opt.maxVersion, rec.Created = o.ceiling, ", "rec.Created = "},
		"./gateway/core/coordinator -run TestARefusedCeiling"},
	{bug{"ceiling not compared after the fsync", "node/replica/commit.go",
		"wire.OpPrepare && r.belowCeiling(req):", "wire.OpPrepare && false:"},
		"./node/replica -run TestACeilingCountsUntil"},
	{bug{"ceiling forgotten by a restart", "node/replica/ceilings.go",
		"r.RaiseCeiling(slot, highest)", "_ = highest"},
		"./gateway/core/coordinator -run TestALateWriteDoesNot"},
	{bug{"ceiling left behind by a handoff", "node/handoff/quorum.go",
		"c.h.r.InheritCeiling(c.slot, resp.Report.Ceiling)", ""},
		"./gateway/core/coordinator -run TestALateWriteDoesNot"},

	// A lock is freed while its session lives, or acquired too early.
	{bug{"session ended by a stale read", "gateway/core/sessions/latency.go",
		"RequireConsistent: true", "AllowStale: true"},
		"./gateway/core/sessions -run TestOnlyTwoAnswers"},
	{bug{"hidden session taken for ended", "gateway/core/sessions/sessions.go",
		"case session != nil:", "case meta != nil:"},
		"./gateway/core/sessions -run TestOnlyTwoAnswers"},
	{bug{"session ended by the list alone", "node/repair/unlock.go",
		"alive || err != nil {", "alive && err != nil {"},
		"./node/repair -run TestTheListAlone"},
	{bug{"next holder's lock freed by a node", "gateway/core/lockholders/free.go",
		"if !strings.EqualFold(held.Holder(), session) {", "if false {"},
		"./node/repair -run TestALockThatChangesHands"},
	{bug{"next holder's lock freed by a contender", "gateway/handlers/consulkv/locks.go",
		"held.AfterSessionEnd(holder, ", "held.AfterSessionEnd(held.Holder(), "},
		lockSeeds},
	{bug{"lock delay not minded", "gateway/handlers/consulkv/locks.go",
		"case now.Delayed(t.now()):", "case false:"},
		lockSeeds},

	// A session that has ended acquires a lock.
	{bug{"session looked up before the intent only", "gateway/handlers/consulkv/sessions.go",
		`// acquireLocks carries out a transaction that has lock operations. write takes the intents, and calls decide.
func (s *server) acquireLocks(ctx context.Context, t *transaction, write func() error) error {`,
		`type earlyAnswers struct {
	Sessions
	ended map[string]bool
}

func (e earlyAnswers) Look(ctx context.Context, id string) (record.Lock, bool, error) {
	if ended, asked := e.ended[id]; asked {
		return record.Lock{Session: id}, !ended, nil
	}
	return e.Sessions.Look(ctx, id)
}

func (s *server) acquireLocks(ctx context.Context, t *transaction, write func() error) error {
	early := earlyAnswers{s.Sessions, map[string]bool{}}
	for _, op := range t.ops {
		_, alive, _ := s.Sessions.Look(ctx, op.KV.Session)
		early.ended[op.KV.Session] = !alive
	}
	s.Sessions = early
	defer func() { s.Sessions = early.Sessions }()`},
		"./gateway/handlers/consulkv -run TestAnEndedSessionAcquiresNothing"},
	{bug{"session not looked up again by a later attempt", "gateway/handlers/consulkv/sessions.go",
		"lock, alive, err := s.Sessions.Look(ctx, id)",
		`if t.sessions[id].Index != 0 {
			continue
		}
		lock, alive, err := s.Sessions.Look(ctx, id)
		lock.Index = 1`},
		"./gateway/handlers/consulkv -run TestAnEndedSessionAcquiresNothing"},
	{bug{"refused acquisition reported as granted once its lock delay is over", "gateway/handlers/consulkv/sessions.go",
		"if len(t.sessions) < assumed {", "if len(t.sessions) <= assumed {"},
		"./gateway/handlers/consulkv -run TestAnAcquisitionAtTheEndOfALockDelay"},
	{bug{"acquisition aborted by readers while it asks Consul", "gateway/core/coordinator/proposal.go",
		"Transaction: p.inTxn || p.locks()", "Transaction: p.inTxn"},
		"./gateway/handlers/consulkv -run TestReadersDoNotStarve"},

	// A list shows a semaphore's holder without its key.
	{bug{"list with new locks not repeated", "gateway/core/foldercache/update.go",
		"u.opt.Pass.NoteChange()", "_ = u"},
		"./gateway/core/foldercache -run TestAListThatShows"},

	// A write that has lost a race gets the wrong outcome, or none.
	{bug{"lineage not asked for", "gateway/core/coordinator/outcome.go",
		"try < traceTries && ", "try < 0 && "},
		"./gateway/core/coordinator -run TestAContendedConditionalWrite"},
	{bug{"gateways join a duel", "gateway/core/coordinator/contention.go",
		" && seen.version != c.yieldedAt && seen.timeLeft >= t.nearDeadline", ""},
		"./gateway/core/coordinator -run TestAFleetOfGatewaysOnOneKey"},
	{bug{"write that its successors skip taken for committed", "hashring/protocol/lineage/lineage.go",
		"case last == reaches:", "case last == reaches, last == skips:"},
		"./hashring/protocol/lineage"},
	{bug{"one replica rules a version out", "hashring/protocol/lineage/lineage.go",
		"veto := w.Replicas - w.Replicas/2", "veto := 1"},
		"./hashring/protocol/lineage"},
	{bug{"lineage from before a restart taken for complete", "hashring/protocol/lineage/log.go",
		"l.lost[slot] = newest", "_ = slot"},
		"./hashring/protocol/lineage"},
}

func TestEachBugOfLocksIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, lockBugs)
}
