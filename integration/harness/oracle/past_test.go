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
		{"a cas that lost its race", true, 0, []PastRead{was("lost", 35, 99), was("", 35, 99)}},
		{"a lost cas after the next write", false, 0, []PastRead{was("lost", 45, 99)}},
		{"what may have failed", true, 0, []PastRead{was("perhaps", 57, 99), was("c", 57, 99)}},
		{"two at once", true, 0, []PastRead{was("d", 62, 99), was("e", 62, 99)}},
		{"it changes", false, 0, []PastRead{was("a", 21, 99), was("b", 21, 99)}},
		{"it changes since a clock is behind", true, 80 * time.Second,
			[]PastRead{was("a", 21, 99), was("b", 21, 99)}},
		{"it changes within ten seconds", true, 0, []PastRead{was("a", 21, 30), was("b", 21, 99)}},
	} {
		judge(t, "CheckPast", c.name, CheckPast(ops, c.reads, c.apart), c.good)
	}
}
