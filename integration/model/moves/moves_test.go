package moves

import (
	"flag"
	"runtime/debug"
	"testing"
)

var (
	runs = flag.Int("runs", 10_000, "how `many` random histories to play")
	from = flag.Int("from", 0, "the first `seed` of TestHistories")
	only = flag.Int("seed", -1, "play only this `seed`, and print each step with -v")
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // histories make much garbage, and keep nothing
	m.Run()
}

// TestHistories plays the protocol as it is.
func TestHistories(t *testing.T) {
	if *only >= 0 {
		if _, err := play(*only, options{log: t.Logf}); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Parallel()
	total := 0
	for seed := *from; seed < *from+*runs; seed++ {
		switches, err := play(seed, options{})
		if err != nil {
			t.Fatalf("%v\nsee each step with -run Histories -seed %d -v", err, seed)
		}
		if switches == 0 {
			t.Fatalf("seed %d: all faults are over, and a move doesn't succeed", seed)
		}
		total += switches - 1
	}
	t.Logf("%d histories, %d switches among faults", *runs, total)
	if total < *runs/2 {
		t.Errorf("only %d switches in %d histories: the faults stop too many moves", total, *runs)
	}
}

// A rule of the protocol can be left out.
type rule string

const (
	confirmWrite      rule = "a gateway reads the table again after a write"
	confirmRead       rule = "and after a read"
	compareTurn       rule = "it compares the turn, not the owner"
	closedHoldsWrites rule = "it answers no write while the folder is closed"
	closedHoldsReads  rule = "nor a read"

	claimChecksOwner    rule = "a claim fails if the target already owns the folder"
	stepsAreConditional rule = "only the mover that the table names drains and closes"
	copyAgain           rule = "it copies again when the folder is closed"
	switchIsConditional rule = "only the mover that the table names switches"

	checkAfterMoverKey rule = "a mover checks the table after it has read the mover key, not before"
	settleDoubt        rule = "it settles the keys in doubt by a ballot"
	fenceIsConditional rule = "it takes the fence by compare-and-set"
	moverKeyHasID      rule = "the mover key has the mover's id, so that its index changes"
	fenceFromAnswer    rule = "the fence comes from the answer to that write, not from a later read"
	keepMoverKey       rule = "the mover key is never deleted"

	noteIsConditional rule = "keys in doubt are noted by compare-and-set on the fence"
	noteAfterSuccess  rule = "a note is replaced only if all its writes have succeeded"
	writeByBallot     rule = "a mover writes to ringkv by ballots, not at versions stamped before the note"
	checkAfterPrepare rule = "it checks the table after the prepare, not before"
	checkEachBallot   rule = "and again for each new ballot"

	fencedTransactions rule = "a mover's transactions in Consul check the fence"
	unknownEndsMove    rule = "a transaction with an unknown outcome is not retried"
	placeholderFirst   rule = "a large value replaces a placeholder, not the key as it was listed"
	largeIsConditional rule = "it does so by compare-and-set"
)

// TestRules leaves out one rule at a time. Some history must show the damage. Each row has the seed of
// one. If a change of the model has made that harmless, further seeds of its scene are searched.
func TestRules(t *testing.T) {
	for _, row := range []struct {
		rule rule
		seed int
	}{
		{confirmWrite, 45},
		{confirmRead, 2931},
		{compareTurn, 242},
		{closedHoldsWrites, 1097},
		{closedHoldsReads, 13418},
		{claimChecksOwner, 8},
		{stepsAreConditional, 912},
		{copyAgain, 6},
		{switchIsConditional, 70},
		{checkAfterMoverKey, 118},
		{settleDoubt, 1436},
		{fenceIsConditional, 296},
		{moverKeyHasID, 52},
		{fenceFromAnswer, 504},
		{keepMoverKey, 296},
		{noteIsConditional, 178423},
		{noteAfterSuccess, 141},
		{writeByBallot, 3055},
		{checkAfterPrepare, 89},
		{checkEachBallot, 227},
		{fencedTransactions, 44},
		{unknownEndsMove, 10},
		{placeholderFirst, 6297},
		{largeIsConditional, 113},
	} {
		t.Run(string(row.rule), func(t *testing.T) {
			t.Parallel()
			for i := range *runs {
				seed := row.seed + i*len(scenes)
				if _, err := play(seed, options{without: row.rule}); err != nil {
					if i > 0 {
						t.Logf("put seed %d in the place of %d", seed, row.seed)
					}
					t.Log(err)
					if _, err := play(seed, options{}); err != nil {
						t.Errorf("seed %d is wrong with the rule, too: %v", seed, err)
					}
					return
				}
			}
			t.Errorf("%d histories without this rule are all linearizable: is it needed? "+
				"Search with more -runs, and -v", *runs)
		})
	}
}

// TestStampedVersionsWithEqualClocks shows that clock skew is what makes writeByBallot necessary. A version
// that a mover has only stamped is unknown to ringkv, so the next mover's ballot is above it only if their
// clocks agree.
func TestStampedVersionsWithEqualClocks(t *testing.T) {
	t.Parallel()
	for seed := range min(*runs, 5_000) {
		if _, err := play(seed, options{without: writeByBallot, equalClocks: true}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
