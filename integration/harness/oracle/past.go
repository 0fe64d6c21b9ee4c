package oracle

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// A PastRead is what a client was told that a key was at some time.
type PastRead struct {
	Key   string
	Value string
	Found bool
	At    int64 // that time
	Call  int64 // when the client asked
}

func (r PastRead) String() string {
	return fmt.Sprintf("at %v %q was %s, as was said at %v", time.Duration(r.At), r.Key, r.content(),
		time.Duration(r.Call))
}

func (r PastRead) content() content { return content{present: r.Found, value: r.Value} }

// staysAfter returns how old a time has to be until all answers about it are the same: ten seconds,
// if clocks are no more than five apart. One that is behind gives a write too early a time.
func staysAfter(apart time.Duration) time.Duration {
	return max(10*time.Second, apart+5*time.Second)
}

// CheckPast returns an error unless reads of the past show what was answered. Clocks may be so far
// apart, that of the history included. A read shows a write that began before that time, and no
// later one was answered before it. After ten seconds, all reads of that time show the same.
//
// Writes of unknown outcome may appear or not. So may one of several writes at once, and a Cas
// without effect until the next write: one replica may have stored it before it lost its race.
func CheckPast(ops []Op, reads []PastRead, apart time.Duration) error {
	byKey := map[string][]PastRead{}
	for _, r := range reads {
		byKey[r.Key] = append(byKey[r.Key], r)
	}
	return eachKey("the past is what was answered", ops, func(v *violation, key string, ops []Op) {
		writes := []Op{{Kind: Delete, Key: key, Call: math.MinInt64, Return: math.MinInt64, Outcome: OK}}
		for _, op := range ops {
			if op.writes() {
				writes = append(writes, op)
			} else if op.Kind == Cas {
				op.Outcome = Failed
				writes = append(writes, op)
			}
		}
		stays := map[int64]PastRead{}
		for _, r := range byKey[key] {
			if why := r.wrong(writes, int64(apart)); why != "" {
				v.add("%v\n%s", r, why)
			}
			if r.Call < r.At+int64(staysAfter(apart)) {
				continue
			}
			if before, known := stays[r.At]; !known {
				stays[r.At] = r
			} else if before.content() != r.content() && before.sure(writes) && r.sure(writes) {
				v.add("the past has changed:\n%v\n%v", before, r)
			}
		}
	})
}

// wrong says why a read can't be true; empty if it can.
func (r PastRead) wrong(writes []Op, apart int64) (why string) {
	why = "and nobody had written that"
	for _, w := range writes {
		if contentOf(w) != r.content() || w.Call > r.At+apart {
			continue
		}
		i := slices.IndexFunc(writes, func(later Op) bool {
			return later.Outcome == OK && later.Call > w.settled() && later.Return < r.At-apart
		})
		if i < 0 {
			return ""
		}
		why = fmt.Sprintf("%v\nwas replaced by\n%v", w, writes[i])
	}
	return why
}

// sure reports whether what was read must have been written, and by nobody else at the same time.
func (r PastRead) sure(writes []Op) bool {
	return !slices.ContainsFunc(writes, func(w Op) bool {
		return contentOf(w) == r.content() && (w.Outcome != OK || slices.ContainsFunc(writes,
			func(o Op) bool { return o != w && o.Call < w.Return && o.Return > w.Call }))
	})
}
