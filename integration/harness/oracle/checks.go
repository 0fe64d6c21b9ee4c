package oracle

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// CheckVersions returns an error unless the versions of each key follow real time. An acknowledged
// write is newer than whatever was acknowledged or read before it began. A get is never older, and
// no version stands for two values. Operations without a version don't count.
func CheckVersions(ops []Op) error {
	return eachKey("versions follow real time", ops, func(v *violation, _ string, ops []Op) {
		known := slices.DeleteFunc(ops, func(op Op) bool {
			return op.Outcome != OK || op.Version == ""
		})
		checkOrder(v, known)
		checkSame(v, known)
	})
}

// checkOrder sweeps the operations of one key in the order of their calls, with the newest version
// among those that had returned by then.
func checkOrder(v *violation, ops []Op) {
	calls, returns := slices.Clone(ops), slices.Clone(ops)
	slices.SortFunc(calls, func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
	slices.SortFunc(returns, func(a, b Op) int { return cmp.Compare(a.Return, b.Return) })
	var newest Op
	for _, op := range calls {
		for len(returns) > 0 && returns[0].Return < op.Call {
			if returns[0].Version > newest.Version {
				newest = returns[0]
			}
			returns = returns[1:]
		}
		if op.Version < newest.Version || (op.Version == newest.Version && op.Kind != Get) {
			v.add("not newer than what came before:\n%v\nthen %v", newest, op)
		}
	}
}

func checkSame(v *violation, ops []Op) {
	seen := map[string]Op{}
	for _, op := range ops {
		other, known := seen[op.Version]
		if !known || op.Kind != Get {
			seen[op.Version] = op
		}
		if !known {
			continue
		}
		if contentOf(op) != contentOf(other) || (op.Kind != Get && other.Kind != Get) {
			v.add("one version, two writes:\n%v\n%v", other, op)
		}
	}
}

// CheckCopies returns an error unless enough nodes hold what is there in the end. Each key must
// have been read after all else. held has, for each key, the values of the nodes that have one.
func CheckCopies(ops []Op, held map[string][]string, want int) error {
	promise := fmt.Sprintf("what is there has %d copies", want)
	return eachKey(promise, ops, func(v *violation, key string, ops []Op) {
		last := ops[len(ops)-1]
		if last.Kind != Get || last.Outcome != OK {
			v.add("nobody has read %q in the end, after %v", key, last)
			return
		}
		copies := 0
		for _, value := range held[key] {
			if value == last.Value {
				copies++
			}
		}
		if last.Found && copies < want {
			v.add("%q has %d of %d copies of %v; all: %.80q", key, copies, want, last, held[key])
		}
	})
}

// MakeValue returns a value that tells where it comes from, with padding up to about size bytes.
// It's unique for a (key, writer, sequence), and never empty.
func MakeValue(key string, writer, sequence, size int) string {
	value := fmt.Sprintf("writer=%d sequence=%d key=%q ", writer, sequence, key)
	return value + strings.Repeat(".", max(0, size-len(value)))
}

// CheckValues returns an error unless each value that was read had been written to its key. It is
// for keys with a Loss. For all others, CheckRegister looks at this, too.
func CheckValues(ops []Op) error {
	const promise = "values are whole and belong to their key"
	return eachKey(promise, ops, func(v *violation, _ string, ops []Op) {
		written := map[string]bool{}
		for _, op := range ops {
			written[op.Value] = written[op.Value] || op.puts()
		}
		for _, op := range ops {
			if op.Kind == Get && op.Outcome == OK && op.Found && !written[op.Value] {
				v.add("nobody wrote what was read: %v", op)
			}
		}
	})
}

// A violation says which promise was broken, how often, and shows the first few cases.
type violation struct {
	promise string
	count   int
	cases   []string
}

// maxCases bounds how many cases a violation shows.
const maxCases = 5

func (v *violation) Error() string {
	text := fmt.Sprintf("%s: broken %d times", v.promise, v.count)
	for _, c := range v.cases {
		text += "\n  " + strings.ReplaceAll(c, "\n", "\n  ")
	}
	if more := v.count - len(v.cases); more > 0 {
		text += fmt.Sprintf("\n  and %d more", more)
	}
	return text
}

// add notes one case.
func (v *violation) add(format string, args ...any) {
	v.count++
	if len(v.cases) < maxCases {
		v.cases = append(v.cases, fmt.Sprintf(format, args...))
	}
}

// err is nil if nothing was added.
func (v *violation) err() error {
	if v.count == 0 {
		return nil
	}
	return v
}

// eachKey calls check with the operations on each key. They keep their order.
func eachKey(promise string, ops []Op, check func(v *violation, key string, ops []Op)) error {
	split := map[string][]Op{}
	for _, op := range ops {
		split[op.Key] = append(split[op.Key], op)
	}
	v := &violation{promise: promise}
	for _, key := range slices.Sorted(maps.Keys(split)) {
		check(v, key, split[key])
	}
	return v.err()
}
