package oracle

import (
	"testing"
	"time"
)

// was is a read of the past: at some second, the key held a value, or nothing if that is empty.
func was(value string, at, asked int64) PastRead {
	return PastRead{Key: "k", Value: value, Found: value != "", At: at * s, Call: asked * s}
}

const s = int64(time.Second)

func TestCheckPast(t *testing.T) {
	var ops []Op
	for _, op := range []Op{
		put(1, "a", 10, 11), put(1, "b", 20, 21), del(1, 30, 31), put(1, "c", 40, 41),
		put(1, "perhaps", 50, 51).but(Unknown), put(1, "never", 55, 56).but(Failed),
		put(1, "d", 60, 62), put(2, "e", 61, 63),
		{Kind: Cas, Key: "k", Value: "lost", Call: 33, Return: 34, Outcome: OK},
	} {
		op.Call, op.Return = op.Call*s, op.Return*s
		ops = append(ops, op)
	}
	for _, c := range []struct {
		name  string
		good  bool
		apart time.Duration
		reads []PastRead
	}{
		{"before everything", true, 0, []PastRead{was("", 5, 9)}},
		{"a value", true, 0, []PastRead{was("a", 15, 99)}},
		{"before it was written", false, 0, []PastRead{was("a", 5, 99)}},
		{"a clock was late", true, 6 * time.Second, []PastRead{was("a", 5, 99)}},
		{"while it was written", true, 0, []PastRead{was("b", 20, 99), was("a", 21, 99)}},
		{"after it was replaced", false, 0, []PastRead{was("a", 25, 99)}},
		{"a clock was early", true, 5 * time.Second, []PastRead{was("a", 25, 99)}},
		{"a lost value", false, 0, []PastRead{was("", 25, 99)}},
		{"a deletion", true, 0, []PastRead{was("", 35, 99)}},
		{"a lost deletion", false, 0, []PastRead{was("b", 35, 99)}},
		{"what nobody wrote", false, 0, []PastRead{was("x", 35, 99)}},
		{"what failed", false, 0, []PastRead{was("never", 57, 99)}},
		{"a cas that lost its race", false, 0, []PastRead{was("lost", 35, 99)}},
		{"a cas that has yet to lose", true, 0, []PastRead{was("lost", 33, 33)}},
		{"a lost cas after the next write", false, 0, []PastRead{was("lost", 45, 99)}},
		{"what may have failed", true, 0, []PastRead{was("perhaps", 57, 99), was("c", 57, 99)}},
		{"one of two at once", true, 0, []PastRead{was("d", 62, 99), was("e", 63, 99)}},
		{"both of two at once", false, 0, []PastRead{was("d", 62, 99), was("e", 62, 99)}},
		{"it changes", false, 0, []PastRead{was("a", 21, 99), was("b", 21, 99)}},
		{"it changes since a clock is behind", true, 80 * time.Second,
			[]PastRead{was("a", 21, 99), was("b", 21, 99)}},
		{"it changes within ten seconds", true, 0, []PastRead{was("a", 21, 30), was("b", 21, 99)}},
	} {
		judge(t, "CheckPast", c.name, CheckPast(ops, c.reads, c.apart), c.good)
	}
}

func rewrite(value, version string, outcome Outcome) Op {
	return Op{Kind: Rewrite, Key: "k", Value: value, Found: value != "", Version: version, Call: 1, Return: 2, Outcome: outcome}
}

// Where clocks say nothing, versions decide.
func TestCheckPastByVersions(t *testing.T) {
	lease, renewal := put(1, "lease", 7, 8).at("7"), rewrite("lease", "9", OK)
	lease.Expires, renewal.Expires = 100, 200
	renewal.Call, renewal.Return = 9, 10
	ops := []Op{put(1, "a", 1, 2).at("1"), put(1, "b", 3, 6).at("3"), put(2, "c", 4, 5).at("5"), lease, renewal}
	for _, c := range []struct {
		name, value, version string
		expires              int64
		good                 bool
		more                 []Op
	}{
		{"at its version", "b", "3", 0, true, nil},
		{"before its version", "b", "2", 0, false, nil},
		{"after a concurrent write", "b", "5", 0, false, nil},
		{"a rewrite hides a winner", "a", "4", 0, false, []Op{rewrite("a", "4", Failed)}},
		{"a rewrite whose gateway has died", "a", "4", 0, true, []Op{rewrite("a", "4", Unknown)}},
		{"before that rewrite", "a", "3", 0, false, []Op{rewrite("a", "4", Unknown)}},
		{"after the write that follows it", "a", "5", 0, false, []Op{rewrite("a", "4", Unknown)}},
		{"the first expiry", "lease", "8", 100, true, nil},
		{"a later expiry", "lease", "8", 200, false, nil},
		{"the renewed expiry", "lease", "9", 200, true, nil},
		{"an earlier expiry", "lease", "9", 100, false, nil},
	} {
		read := PastRead{Key: "k", Value: c.value, Found: true, Expires: c.expires, Version: c.version, Call: 99}
		judge(t, "CheckPast", c.name, CheckPast(append(c.more, ops...), []PastRead{read}, time.Hour), c.good)
	}
}
