package oracle

import (
	"cmp"
	"slices"
)

// CheckRegister returns an error unless each key behaved like a register: as if each operation had
// happened at one instant between its call and its return. It is the zone test of Gibbons and
// Korach ("Testing Shared Memories", SIAM J. Comput. 26(4), 1997). A key with 20,000 operations
// takes a second. The test is exact for keys without deletes. With deletes, which all write the
// same absence, everything it rejects is wrong, and a few things that it accepts may be:
// CheckLinear decides those.
func CheckRegister(ops []Op) error {
	return eachKey("each key is one register", ops, checkRegister)
}

func checkRegister(v *violation, _ string, ops []Op) {
	values := clustersOf(v, ops)
	stretches, instants := zonesOf(values, ops)
	for i := 1; i < len(stretches); i++ {
		if a, b := stretches[i-1], stretches[i]; b.known < a.last.Call {
			v.add("two values were the newest at the same time:\n%v\nread by %v\n%v\nread by %v",
				a.write, a.last, b.write, b.last)
			return
		}
	}
	for _, in := range instants {
		for _, s := range stretches {
			if s.known < in.last.Call && in.known < s.last.Call {
				v.add("an old value came back:\n%v\nthen %v\nthen %v", s.write, in.write, s.last)
			}
		}
	}
	for _, op := range ops {
		if op.Kind == Get && op.Outcome == OK && !op.Found {
			checkAbsent(v, op, values, ops)
		}
	}
}

// checkAbsent looks at a get that found nothing: some delete, or the beginning, must be able to
// explain it, with no put known to lie between the two.
func checkAbsent(v *violation, get Op, values map[string]*cluster, ops []Op) {
	var put *cluster // of those known to have happened before the get, the one that began last
	for _, c := range values {
		if c.write.writes() && c.known < get.Call &&
			(put == nil || c.write.Call > put.write.Call) {
			put = c
		}
	}
	if put != nil && !slices.ContainsFunc(ops, func(op Op) bool {
		return op.Kind == Delete && op.writes() && op.Call <= get.Return &&
			op.settled() >= put.write.Call
	}) {
		v.add("a put was lost, nothing had deleted it:\n%v\n%v", put.write, get)
	}
}

// A cluster is a put and the gets that returned its value.
type cluster struct {
	write Op
	known int64 // by then, the put had happened
	last  Op    // the one of them that began last: until then, nothing had replaced it
	read  bool
}

func clustersOf(v *violation, ops []Op) map[string]*cluster {
	values := map[string]*cluster{}
	for _, op := range ops {
		if !op.puts() {
			continue
		}
		if other := values[op.Value]; other != nil {
			v.add("the history can't be judged, two puts wrote the same value:\n%v\n%v",
				other.write, op)
			continue
		}
		values[op.Value] = &cluster{write: op, known: op.settled(), last: op}
	}
	for _, op := range ops {
		if op.Kind != Get || op.Outcome != OK || !op.Found {
			continue
		}
		c := values[op.Value]
		switch {
		case c == nil:
			v.add("nobody wrote what was read: %v", op)
		case !c.write.writes():
			v.add("a put that was said to have failed was read:\n%v\n%v", c.write, op)
		case op.Return < c.write.Call:
			v.add("a value was read before it was written:\n%v\n%v", op, c.write)
		default:
			c.join(op)
		}
	}
	return values
}

func (c *cluster) join(get Op) {
	c.read = true
	c.known = min(c.known, get.Return)
	if get.Call > c.last.Call {
		c.last = get
	}
}

// zonesOf tells two kinds of clusters apart, and sorts them. A value was the newest throughout a
// stretch of time, from when it was known until the last read. Or something happened at an instant
// between the last call and when it was known.
func zonesOf(values map[string]*cluster, ops []Op) (stretches, instants []*cluster) {
	for _, c := range values {
		switch {
		case !c.write.writes() || (c.write.Outcome == Unknown && !c.read):
			// It may never have happened, and nobody saw it.
		case c.known < c.last.Call:
			stretches = append(stretches, c)
		default:
			instants = append(instants, c)
		}
	}
	for _, op := range ops {
		if op.Outcome == OK && (op.Kind == Delete || (op.Kind == Get && !op.Found)) {
			instants = append(instants, &cluster{write: op, known: op.Return, last: op})
		}
	}
	slices.SortFunc(stretches, func(a, b *cluster) int { return cmp.Compare(a.known, b.known) })
	slices.SortFunc(instants, func(a, b *cluster) int {
		return cmp.Compare(a.last.Call, b.last.Call)
	})
	return stretches, instants
}
