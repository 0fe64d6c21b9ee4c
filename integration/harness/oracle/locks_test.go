package oracle

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const (
	lockKey = "f/lock"
	dataKey = "f/data"
)

// The sessions "ends", "deletes", "delays" and "restored" end at 100.
var testSessions = Sessions{
	"s": {Ended: Never}, "t": {Ended: Never}, "u": {Ended: Never},
	"ends": {Ended: 100}, "deletes": {Ended: 100, Delete: true}, "delays": {Ended: 100, Delay: 50},
	"restored": {Ended: 100, Restored: true},
}

// request returns one that is answered 5 ns after its call.
func request(call int64, verb Verb, key, value, session string, conditions ...Condition) Request {
	return Request{Verb: verb, Key: key, Value: value, Session: session, If: conditions, Call: call,
		Return: call + 5, Outcome: OK}
}

func acquire(call int64, session string) Request {
	return request(call, Acquire, lockKey, "by "+session, session)
}

func release(call int64, session string) Request {
	return request(call, Release, lockKey, "released", session)
}

func fenced(call int64, session string) Request {
	return request(call, Set, dataKey, "fenced", "", Condition{Key: lockKey, Session: session})
}

func sees(call int64, key string, e Entry) Request {
	r := request(call, Read, key, "", "")
	if e != (Entry{}) {
		r.Seen = map[string]Entry{key: e}
	}
	return r
}

func lists(call, end int64, seen map[string]Entry) Request {
	return Request{Verb: List, Key: "f/", Seen: seen, Call: call, Return: end, Outcome: OK}
}

func (r Request) refused() Request          { r.Refused = true; return r }
func (r Request) until(end int64) Request   { r.Return = end; return r }
func (r Request) ends(with Outcome) Request { r.Outcome = with; return r }
func (r Request) invalid() Request          { r.Outcome, r.InvalidSession = Failed, true; return r }

func TestCheckLocks(t *testing.T) {
	bySession := func(session string) Entry { return Entry{"by " + session, session, 1} }
	ifAbsent := func(key, other string) Request {
		return request(0, Set, key, "1", "", Condition{Key: other})
	}
	put, data := request(10, Set, lockKey, "put", ""), Entry{Value: "fenced"}
	for _, c := range []struct {
		name    string
		legal   bool
		history []Request
	}{
		{"one holder after the other", true, []Request{acquire(0, "s"), acquire(10, "t").refused(),
			release(20, "t").refused(), release(30, "s"), acquire(40, "t"),
			sees(50, lockKey, Entry{"by t", "t", 2})}},
		{"two holders", false, []Request{acquire(0, "s"), acquire(0, "t")}},
		{"release by another", false, []Request{acquire(0, "s"), release(10, "t")}},
		{"both contenders refused", false, []Request{acquire(0, "s").refused(), acquire(0, "t").refused()}},
		{"the holder acquires again", true, []Request{acquire(0, "s"),
			request(10, Acquire, lockKey, "again", "s"), sees(20, lockKey, Entry{"again", "s", 1})}},

		{"a write keeps the holder", true, []Request{acquire(0, "s"), put,
			sees(20, lockKey, Entry{"put", "s", 0})}},
		{"a write wipes the holder", false, []Request{put.until(30), acquire(15, "s"),
			sees(40, lockKey, Entry{Value: "put"})}},
		{"a deletion ends the lock", true, []Request{acquire(0, "s"),
			request(10, Remove, lockKey, "", ""), acquire(20, "t")}},
		{"deletion by cas of an absent key", true, []Request{
			request(0, Remove, lockKey, "", "", Condition{Key: lockKey, Entry: data})}},

		{"freed while the session lives", false, []Request{acquire(0, "ends"), acquire(90, "t")}},
		{"freed some time after its end", true, []Request{acquire(0, "ends"), fenced(110, "ends"),
			sees(120, lockKey, Entry{"by ends", "", 1})}},
		{"held again after it was freed", false, []Request{acquire(0, "ends"),
			fenced(110, "ends").refused(), sees(120, lockKey, bySession("ends"))}},
		{"deleted by the end", true, []Request{acquire(0, "deletes"), sees(110, lockKey, Entry{})}},
		{"deleted instead of released", false, []Request{acquire(0, "ends"), sees(110, lockKey, Entry{})}},
		{"acquired by an ended session", false, []Request{acquire(110, "ends")}},
		{"acquired by a restored session", true, []Request{acquire(110, "restored")}},
		{"ended session called invalid", true, []Request{acquire(110, "ends").invalid()}},
		{"living session called invalid", false, []Request{acquire(90, "ends").invalid()}},
		{"lock delay", true, []Request{acquire(0, "delays"), request(110, Remove, lockKey, "", ""),
			acquire(120, "t").refused(), acquire(140, "t")}},
		{"lock delay cut short", false, []Request{acquire(0, "delays"), acquire(130, "t")}},

		{"fenced write before the next holder", true, []Request{acquire(0, "s"), fenced(10, "s").until(60),
			release(20, "s"), acquire(30, "t"), sees(40, dataKey, data)}},
		{"fenced write lands late", false, []Request{acquire(0, "s"), fenced(10, "s").ends(Unknown),
			release(20, "s"), sees(40, dataKey, Entry{}), sees(70, dataKey, data)}},
		{"unknown write shows late", true, []Request{acquire(0, "s"), fenced(10, "s").ends(Unknown),
			sees(40, dataKey, Entry{}), sees(70, dataKey, data)}},
		{"failed write shows", false, []Request{acquire(0, "s"), fenced(10, "s").ends(Failed),
			sees(70, dataKey, data)}},
		{"409 for the holder", false, []Request{acquire(0, "s"), fenced(10, "s").refused()}},
		{"two check each other, one wins", true, []Request{ifAbsent("f/a", "f/b"),
			ifAbsent("f/b", "f/a").refused()}},
		{"two check each other, both win", false, []Request{ifAbsent("f/a", "f/b"), ifAbsent("f/b", "f/a")}},
		{"two check each other, both lose", false, []Request{ifAbsent("f/a", "f/b").refused(),
			ifAbsent("f/b", "f/a").refused()}},

		{"list shows a plain key later than a lock", false, []Request{acquire(0, "s"), release(10, "s"),
			request(20, Set, dataKey, "fenced", ""),
			lists(0, 30, map[string]Entry{lockKey: bySession("s"), dataKey: data})}},
		{"list shows a lock without an earlier write", false, []Request{
			request(10, Set, dataKey, "fenced", ""), acquire(20, "s"),
			lists(0, 30, map[string]Entry{lockKey: bySession("s")})}},
		{"list shows a semaphore without its contender", false, []Request{acquire(10, "s"),
			request(20, Set, "f/.lock", "s", ""), lists(0, 30, map[string]Entry{"f/.lock": {Value: "s"}})}},
		{"list shows what nobody wrote", false, []Request{lists(0, 5, map[string]Entry{dataKey: data})}},
	} {
		const skew = 10
		if err := CheckLocks(c.history, testSessions, skew); (err == nil) != c.legal {
			t.Errorf("%s: CheckLocks() = %v, want legal = %v", c.name, err, c.legal)
		}
	}
}

func TestCheckLocksNamesTheAnswerThatDoesNotFit(t *testing.T) {
	var history []Request
	for i := range int64(8) {
		history = append(history, request(i, Set, dataKey, fmt.Sprint(i), "").ends(Unknown))
	}
	wrong := acquire(30, "t")
	history = append(history, acquire(20, "s"), wrong, release(40, "t"))
	err := CheckLocks(history, testSessions, 0)
	if err == nil || !strings.Contains(err.Error(), "before\n  "+wrong.String()) {
		t.Errorf("CheckLocks() = %v, want an error that names %v", err, wrong)
	}
}

func TestCheckFreed(t *testing.T) {
	early := sees(150, lockKey, Entry{"1", "ends", 1})
	for _, c := range []struct {
		last  Request
		legal bool
	}{
		{sees(210, lockKey, Entry{"1", "", 1}), true},
		{sees(210, lockKey, Entry{"2", "s", 2}), true},
		{sees(210, lockKey, Entry{"1", "ends", 1}), false},
		{sees(210, lockKey, Entry{}).ends(Failed), false},
	} {
		if err := CheckFreed([]Request{early, c.last}, testSessions, 200); (err == nil) != c.legal {
			t.Errorf("CheckFreed() after %v = %v, want legal = %v", c.last, err, c.legal)
		}
	}
}

func TestCheckSemaphore(t *testing.T) {
	two := []Turn{{"s", 10, 300}, {"ends", 20, Never}}
	for third, legal := range map[Turn]bool{
		{"t", 0, 5}: true, {"t", 0, 15}: true, {"t", 0, 25}: false, {"t", 90, 95}: false,
		{"t", 110, 120}: true,
	} {
		err := CheckSemaphore(append(slices.Clone(two), third), testSessions, 2)
		if (err == nil) != legal {
			t.Errorf("CheckSemaphore() with %v = %v, want legal = %v", third, err, legal)
		}
	}
}

func TestCheckDecided(t *testing.T) {
	ops := []Op{{Kind: Put}, {Kind: Cas, Outcome: Failed}, {Kind: Cas, Outcome: OK}}
	requests := []Request{request(0, Set, dataKey, "1", "").ends(Unknown), acquire(0, "s").ends(Failed)}
	if err := CheckDecided(ops, requests); err != nil {
		t.Error(err)
	}
	if CheckDecided([]Op{{Kind: Cas}}, nil) == nil {
		t.Error("CheckDecided() accepts a cas of unknown outcome")
	}
	for _, r := range []Request{acquire(0, "s"), fenced(0, "s")} {
		if CheckDecided(nil, []Request{r.ends(Unknown)}) == nil {
			t.Errorf("CheckDecided() accepts %v", r.ends(Unknown))
		}
	}
}
