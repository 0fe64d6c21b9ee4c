package seeded

import "testing"

// holderBugs let the end of a session delete a later write, or let a write take the lock of a live session.
var holderBugs = []testedBug{
	{bug{"plain write keeps a holder that has ended", "gateway/handlers/consulkv/onekey.go",
		"attempt.StopsAt(rec.Key, present) || ", ""},
		"./gateway/handlers/consulkv -run TestAWriteAfterTheEndOfASession"},
	{bug{"failed lookup taken for the end of a session", "gateway/core/lockholders/lockholders.go",
		"ended[id] = err == nil && !alive", "ended[id] = !alive"},
		"./gateway/core/lockholders -run TestAWriteDropsOnlyAHolder"},
	{bug{"write acknowledged although Consul can't say whether its key's session has ended", "gateway/core/lockholders/lockholders.go",
		"if !isKept[id] || ", "if true || "},
		"./gateway/core/lockholders -run TestAWriteFailsIfConsulCannotSay"},
	{bug{"next holder's lock freed by a writer", "gateway/core/lockholders/lockholders.go",
		"held.AfterSessionEnd(holder, ", "held.AfterSessionEnd(held.Holder(), "},
		"./gateway/core/lockholders -run TestTheNextHolderKeepsItsLock"},
}

func TestEachBugOfHoldersIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, holderBugs)
}
