package oracle

import (
	"strings"
	"testing"
	"time"
)

func TestCopiesAreCountedByValue(t *testing.T) {
	ops := []Op{put(1, "a", 1, 2), put(1, "b", 3, 4), get(1, "b", 5, 6)}
	for _, c := range []struct {
		name string
		good bool
		held []string
	}{
		{"two", true, []string{"b", "b"}},
		{"two and an old one", true, []string{"b", "b", "a"}},
		{"one", false, []string{"b"}},
		{"one and an old one", false, []string{"b", "a"}},
		{"none", false, nil},
	} {
		held := map[string][]string{"k": c.held}
		judge(t, "CheckCopies", c.name, CheckCopies(ops, held, 2), c.good)
	}
	deleted := append(ops, del(1, 7, 8), miss(1, 9, 10))
	judge(t, "CheckCopies", "what is absent needs none", CheckCopies(deleted, nil, 2), true)
	unread := map[string][]string{"k": {"b", "b"}}
	judge(t, "CheckCopies", "not read in the end", CheckCopies(ops[:2], unread, 2), false)
}

func TestVersionsFollowTime(t *testing.T) {
	for _, c := range []struct {
		name string
		good bool
		ops  []Op
	}{
		{"rising", true, []Op{
			put(1, "a", 1, 2).at("01"), get(1, "a", 3, 4).at("01"), put(1, "b", 5, 6).at("02"),
		}},
		{"any order at once", true, []Op{put(1, "a", 1, 5).at("02"), put(2, "b", 2, 6).at("01")}},
		{"unknown ones don't count", true,
			[]Op{put(1, "a", 1, 2).at("09").but(Unknown), put(1, "b", 3, 4).at("01")}},
		{"keys have versions of their own", true,
			[]Op{put(1, "a", 1, 2).at("02"), put(1, "a", 3, 4).at("01").of("other")}},
		{"without versions", true, []Op{put(1, "a", 1, 2), put(1, "b", 3, 4)}},
		{"write not newer", false, []Op{put(1, "a", 1, 2).at("02"), put(1, "b", 3, 4).at("01")}},
		{"write as old as what was read", false, []Op{
			put(9, "a", 1, 9).at("02"), get(1, "a", 1, 2).at("02"), put(1, "b", 3, 4).at("02"),
		}},
		{"read older than a write", false, []Op{
			put(1, "a", 1, 2).at("01"), put(1, "b", 3, 4).at("02"), get(1, "a", 5, 6).at("01"),
		}},
		{"reads go back", false, []Op{get(1, "b", 1, 2).at("02"), get(2, "a", 3, 4).at("01")}},
		{"one version, two puts", false,
			[]Op{put(1, "a", 1, 5).at("01"), put(2, "b", 2, 6).at("01")}},
		{"one version, a put and a delete", false,
			[]Op{put(1, "a", 1, 5).at("01"), get(3, "a", 1, 7).at("01"), del(2, 2, 6).at("01")}},
		{"one version, read as another value", false,
			[]Op{put(1, "a", 1, 5).at("01"), get(2, "b", 2, 6).at("01")}},
	} {
		judge(t, "CheckVersions", c.name, CheckVersions(c.ops), c.good)
	}
}

func TestValuesBelongToTheirKey(t *testing.T) {
	value := MakeValue("k", 3, 14, 200)
	if len(value) != 200 {
		t.Errorf("len(MakeValue(200)) = %d, want 200", len(value))
	}
	written, other := put(1, value, 1, 2), put(1, MakeValue("j", 3, 14, 200), 1, 2).of("j")
	for _, c := range []struct {
		name, read string
		good       bool
	}{
		{"whole", value, true},
		{"cut short", value[:150], false},
		{"one bit", strings.Replace(value, "14", "15", 1), false},
		{"another key's", other.Value, false},
		{"empty", "", false},
	} {
		ops := []Op{written, other, get(1, c.read, 3, 4), miss(1, 5, 6)}
		judge(t, "CheckValues", c.name, CheckValues(ops), c.good)
	}
}

const ms = int64(time.Millisecond)

// steady is a load of two clients, an operation each 10 ms, until 2 s.
func steady() (ops []Op) {
	for i := range int64(200) {
		from, to := 10*i*ms, (10*i+9)*ms
		ops = append(ops, get(1, "a", from+1, to), get(2, "a", from+2, to+1))
	}
	return ops
}

func TestMeasureCountsErrorsAndGaps(t *testing.T) {
	from, to := 1000*ms, 2000*ms
	fine := Measure(steady(), from, to)
	if fine.Total != 200 || fine.Errors != 0 || fine.Gap > 20*time.Millisecond ||
		fine.Recovery != 0 {
		t.Errorf("Measure(steady) = %v, want 200 operations, none failed, a gap of about 10ms",
			fine)
	}
	judge(t, "Check", "steady", fine.Check(0.001, time.Second), true)
	judge(t, "Check", "nothing", Measure(nil, from, to).Check(1, time.Hour), false)

	failing := steady()
	for i := range failing {
		if failing[i].Call > 1100*ms && failing[i].Call < 1200*ms {
			failing[i].Outcome = Unknown
		}
	}
	a := Measure(failing, from, to)
	if a.Errors != 18 && a.Errors != 20 {
		t.Errorf("Measure(failing).Errors = %d, want those of 100 ms", a.Errors)
	}
	if a.Recovery < 190*time.Millisecond || a.Recovery > 210*time.Millisecond {
		t.Errorf("Measure(failing).Recovery = %v, want about 200ms", a.Recovery)
	}
	judge(t, "Check", "10 % errors", a.Check(0.001, time.Second), false)
	judge(t, "Check", "10 % errors allowed, and 100 ms", a.Check(0.15, 150*time.Millisecond), true)
	judge(t, "Check", "a gap of 100 ms", a.Check(0.15, 50*time.Millisecond), false)

	// Client 2 hangs in one operation for a second while client 1 goes on: hardly an error, and
	// still a gap.
	var hanging []Op
	for _, op := range steady() {
		if op.Client == 1 || op.Call < 900*ms {
			hanging = append(hanging, op)
		}
	}
	hanging = append(hanging, get(2, "a", 900*ms, 1900*ms))
	hung := Measure(hanging, from, to)
	judge(t, "Check", "one client hangs", hung.Check(0.001, 500*time.Millisecond), false)

	silent := Measure(append(steady(), get(3, "a", 900*ms, Never).but(Unknown)), from, to)
	judge(t, "Check", "never answered", silent.Check(0.001, time.Hour), false)
}

func TestOnlyAnUnknownWriteThatOverlapsAnotherIsALostRace(t *testing.T) {
	winner := Op{Client: 1, Kind: Put, Key: "k", Call: 10, Return: 20, Outcome: OK}
	for _, c := range []struct {
		name string
		op   Op
		kept bool
	}{
		{"a lost race", Op{Kind: Put, Key: "k", Call: 15, Return: 25}, false},
		{"a later write", Op{Kind: Put, Key: "k", Call: 21, Return: 25}, true},
		{"another key", Op{Kind: Put, Key: "other", Call: 15, Return: 25}, true},
		{"a read", Op{Kind: Get, Key: "k", Call: 15, Return: 25}, true},
		{"a refusal", Op{Kind: Put, Key: "k", Call: 15, Return: 25, Outcome: Failed}, true},
	} {
		if rest := WithoutLostRaces([]Op{winner, c.op}); (len(rest) == 2) != c.kept {
			t.Errorf("%s: %v are left", c.name, rest)
		}
	}
}
