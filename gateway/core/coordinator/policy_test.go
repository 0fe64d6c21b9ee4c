package coordinator

import (
	"cmp"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

// Each row is the conflicts of one operation, with a timeout of 2 s. The jitter leaves waits as they are.
func TestContentionPolicy(t *testing.T) {
	const ms = time.Millisecond
	type step struct {
		seen conflict
		want action
		wait time.Duration
	}
	v := func(hlc uint64) record.Version { return record.Version{HLC: hlc} }
	intent := func(ballot uint64, txn txnConflict) conflict {
		return conflict{kind: metIntent, ballot: v(ballot), txn: txn}
	}
	read := func(ballot, version uint64, timeLeft time.Duration) conflict {
		return conflict{kind: beforePrepare, ballot: v(ballot), version: v(version),
			ballotTime: 10 * ms, timeLeft: timeLeft}
	}
	inTxn := func(ballot, version uint64) conflict {
		seen := read(ballot, version, 0)
		seen.txnLive = true
		return seen
	}
	var (
		missed    = conflict{kind: missedQuorum}
		preempted = conflict{kind: missedQuorum, ballotTime: 10 * ms, latched: true}
		none      = txnConflict{}
		live      = txnConflict{intent: true, waited: 499 * ms}
		expired   = txnConflict{intent: true, waited: 500 * ms}
		stale     = txnConflict{intent: true, age: time.Minute}
		pending   = txnConflict{pending: v(8)}
	)
	for _, tt := range []struct {
		name  string
		role  role
		steps []step
	}{
		{"backoff doubles up to a bound", reader, []step{{missed, retry, 2 * ms}, {missed, retry, 4 * ms},
			{missed, retry, 8 * ms}, {missed, retry, 16 * ms}, {missed, retry, 32 * ms}, {missed, retry, 32 * ms}}},
		{"no try without time for its replies", reader, []step{{conflict{timeLeft: 16 * ms}, giveUp, 0}}},
		{"a preempted writer leaves gaps", writer, []step{{preempted, retry, 40 * ms},
			{preempted, retry, 160 * ms}, {preempted, retry, 250 * ms}}},
		{"a wait before the first ballot takes time", writer, []step{{conflict{latched: true}, retry, 2 * ms}}},
		{"a writer without the latch leaves no gaps", writer, []step{{conflict{ballotTime: 10 * ms}, retry, 2 * ms}}},
		{"nor does a write in doubt", inDoubt, []step{{preempted, retry, 2 * ms}}},

		{"a reader waits three times for an intent", reader, []step{{intent(8, none), retry, 2 * ms},
			{intent(8, none), retry, 4 * ms}, {intent(8, none), retry, 8 * ms}, {intent(8, none), takeBallot, 0}}},
		{"a writer waits once for each", writer, []step{{intent(8, none), retry, 2 * ms},
			{intent(9, none), retry, 4 * ms}, {intent(9, none), takeBallot, 0}}},
		{"a fenced writer's read waits for none", fencedWriter, []step{{intent(8, live), takeBallot, 0}}},
		{"nor does that of a write in doubt", inDoubt, []step{{intent(8, pending), takeBallot, 0}}},
		{"a transaction gets half a second", writer, []step{{intent(8, live), retry, 2 * ms},
			{intent(8, live), retry, 4 * ms}, {intent(8, expired), takeBallot, 0}}},
		{"and no wait after that", reader, []step{{intent(8, expired), takeBallot, 0}}},
		{"a stale one counts as any intent", writer, []step{{intent(8, stale), retry, 2 * ms},
			{intent(8, stale), takeBallot, 0}}},
		{"an outcome is awaited once", writer, []step{{intent(7, pending), retry, 2 * ms},
			{intent(7, pending), awaitOutcome, 0}, {intent(7, pending), takeBallot, 0}}},
		{"an undecided transaction is aborted in the end", reader, []step{
			{conflict{kind: undecided, txn: live}, retry, 2 * ms},
			{conflict{kind: undecided, txn: expired}, takeBallot, 0}}},

		{"no ballot is open", writer, []step{{read(0, 5, 0), takeBallot, 0}}},
		{"ballots follow each other", writer, []step{{read(6, 5, 0), retry, 10 * ms},
			{read(7, 5, 0), retry, 10 * ms}, {read(8, 5, 0), retry, 10 * ms}}},
		{"a ballot was abandoned", writer, []step{{read(6, 5, 0), retry, 10 * ms}, {read(6, 5, 0), takeBallot, 0}}},
		{"another writer has had its turn", writer, []step{{read(6, 5, 0), retry, 10 * ms},
			{read(7, 6, 0), takeBallot, 0}, {read(9, 8, 0), retry, 10 * ms}}},
		{"near its deadline a writer preempts nobody", writer, []step{{read(6, 5, 499*ms), retry, 10 * ms},
			{read(7, 6, 480*ms), retry, 10 * ms}, {read(8, 7, 124*ms), giveUp, 0}}},
		{"a transaction yields to one that is alive", transaction, []step{{inTxn(6, 5), retry, 10 * ms},
			{inTxn(6, 5), retry, 10 * ms}, {read(6, 5, 0), takeBallot, 0}}},
		{"and to its pending records", transaction, []step{{inTxn(0, 5), retry, 10 * ms}}},
		{"until another has committed", transaction, []step{{inTxn(6, 5), retry, 10 * ms},
			{inTxn(8, 7), takeBallot, 0}}},
		{"a preempted transaction leaves gaps", transaction, []step{{preempted, retry, 40 * ms}}},
		{"the time is up", writer, []step{{read(0, 5, -ms), giveUp, 0}}},
	} {
		timing, c := newTiming(Options{Timeout: 2 * time.Second, HedgeAfter: 15 * ms}), contender{role: tt.role}
		for i, s := range tt.steps {
			s.seen.timeLeft, s.seen.jitter = cmp.Or(s.seen.timeLeft, time.Second), 0.5
			if act, wait := c.next(&timing, s.seen); act != s.want || wait != s.wait {
				t.Errorf("%s, step %d: next = %d after %v, want %d after %v", tt.name, i, act, wait, s.want, s.wait)
			}
		}
	}
}
