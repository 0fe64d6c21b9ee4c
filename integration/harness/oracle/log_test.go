package oracle

import (
	"slices"
	"strings"
	"testing"
)

// logOf reads changes such as "1=a 2=", where the second is a deletion.
func logOf(since, changes string) Log {
	l := Log{Key: "k", Since: since, Call: 100}
	for change := range strings.FieldsSeq(changes) {
		version, value, _ := strings.Cut(change, "=")
		l.Changes = append(l.Changes, Change{Version: version, Value: value, Deleted: value == ""})
	}
	return l
}

func TestCheckLogs(t *testing.T) {
	swap := func(wanted, value string, won bool) Op {
		return Op{Kind: Cas, Key: "k", Wanted: wanted, Value: value, Found: won, Call: 11, Return: 19, Outcome: OK}
	}
	x := put(2, "x", 11, 19)
	for _, c := range []struct {
		name, since, log string
		between          []Op // the writes between a, at version 1, and z, at version 9
		want             LogFaultKind
	}{
		{"nothing else", "0", "1=a 9=z", nil, ""},
		{"a write", "0", "1=a 5=x 9=z", []Op{x}, ""},
		{"a write before the start", "6", "5=x 9=z", []Op{x}, ""},
		{"what nobody sent", "0", "1=a 5=x 9=z", nil, Rejected},
		{"a failed write", "0", "1=a 5=x 9=z", []Op{x.but(Failed)}, Rejected},
		{"a cas that lost", "0", "1=a 5=x 9=z", []Op{swap("a", "x", false)}, Rejected},
		{"a write that has yet to fail", "0", "1=a 5=x 9=z", []Op{put(2, "x", 11, 101).but(Failed)}, ""},
		{"missing by real time", "0", "1=a 9=z", []Op{x}, Missing},
		{"missing by its version", "0", "1=a 9=z", []Op{put(2, "x", 1, 19).at("5")}, Missing},
		{"two tries", "0", "1=a 3=x 5=x 9=z", []Op{x}, Repeated},
		{"a winner that was hidden", "0", "1=a 3=x 4=a 5=x 9=z", []Op{x, rewrite("a", "4", Failed)}, Repeated},
		{"hidden by a gateway that died", "0", "1=a 3=x 4=a 5=x 9=z", []Op{x, rewrite("a", "4", Unknown)}, ""},
		{"hidden so at the start", "4", "1=a 5=x 9=z", []Op{x, rewrite("a", "4", Unknown)}, ""},
		{"against real time", "0", "1=a 9=z a=x", []Op{x}, Misplaced},
		{"a cas after what it wanted", "0", "1=a 3=y 5=x 9=z", []Op{x, swap("a", "y", true)}, ""},
		{"a write that a cas has skipped", "0", "1=a 3=x 5=y 9=z", []Op{x, swap("a", "y", true)}, Misplaced},

		{"unknown, and there", "0", "1=a 5=x 9=z", []Op{x.but(Unknown)}, ""},
		{"unknown, and not there", "0", "1=a 9=z", []Op{x.but(Unknown)}, ""},
		{"unknown, and undone", "0", "1=a 5=x 6=a 9=z", []Op{x.but(Unknown)}, ""},
		{"unknown, and skipped", "0", "1=a 3=x 5=y 9=z", []Op{x.but(Unknown), swap("a", "y", true)}, ""},

		{"a delete", "0", "1=a 5= 9=z", []Op{del(2, 11, 19).at("5")}, ""},
		{"a delete without a version", "0", "1=a 5= 9=z", []Op{del(2, 11, 19)}, ""},
		{"an unknown delete, undone", "0", "1=a 5= 6=a 9=z", []Op{del(2, 11, 19).but(Unknown)}, ""},
		{"a failed delete", "0", "1=a 5= 9=z", []Op{del(2, 11, 19).but(Failed)}, Rejected},
		{"an earlier try of a delete", "0", "1=a 3= 4=x 5= 9=z", []Op{x, del(2, 11, 19).at("5")}, Rejected},
		{"the same without a version", "0", "1=a 3= 4=x 5= 9=z", []Op{x, del(2, 11, 19)}, Rejected},
		{"a delete of another time", "0", "1=a 5= 9=z", []Op{del(2, -2, -1)}, Rejected},
		{"a missing delete", "0", "1=a 9=z", []Op{del(2, 11, 19).at("5")}, Missing},
		{"a missing delete without a version", "0", "1=a 9=z", []Op{del(2, 11, 19)}, Missing},
		{"a missing last delete", "0", "1=a 9=z", []Op{del(2, 31, 39)}, Missing},
	} {
		ops := append(c.between, put(1, "a", 1, 9).at("1"), put(1, "z", 21, 29).at("9"))
		log := logOf(c.since, c.log)
		faults := log.Faults(ops)
		if slices.ContainsFunc(faults, func(f LogFault) bool { return f.Kind != c.want }) {
			t.Errorf("Faults(%s) = %v, want only %q", c.name, faults, c.want)
		}
		judge(t, "CheckLogs", c.name, CheckLogs(ops, []Log{log}), c.want == "")
	}
}
