package oracle

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// A PastRead is what a client was told that a key was at some time.
type PastRead struct {
	Key     string
	Value   string
	Found   bool
	Expires int64  // the value's expiry in Unix seconds, 0 for none
	At      int64  // that time
	Version string // the last version of that time; empty if it isn't known
	Call    int64  // when the client asked
}

func (r PastRead) String() string {
	text := fmt.Sprintf("at %v (%s) %q was %s", time.Duration(r.At), r.Version, r.Key, r.content())
	if r.Expires != 0 {
		text += fmt.Sprint(" until ", r.Expires)
	}
	return fmt.Sprintf("%s, as was said at %v", text, time.Duration(r.Call))
}

func (r PastRead) content() content { return content{present: r.Found, value: r.Value} }

// shows reports whether r has what w stores.
func (r PastRead) shows(w Op) bool { return contentOf(w) == r.content() && w.Expires == r.Expires }

// staysAfter returns how old a time has to be until all answers about it are the same: ten seconds,
// if clocks are no more than five apart. One that is behind gives a write too early a time.
func staysAfter(apart time.Duration) time.Duration {
	return max(10*time.Second, apart+5*time.Second)
}

// CheckPast returns an error unless reads of the past show what was answered. Clocks may be so far
// apart, that of the history included. A read shows a write that began before that time, with its expiry, and no
// later one was answered before it. Where versions are known, they decide exactly. After ten seconds, all reads of
// that time show the same.
//
// A write may appear or not only if its outcome was unknown when the read began.
func CheckPast(ops []Op, reads []PastRead, apart time.Duration) error {
	byKey := map[string][]PastRead{}
	for _, r := range reads {
		byKey[r.Key] = append(byKey[r.Key], r)
	}
	return eachKey("the past is what was answered", ops, func(v *violation, key string, ops []Op) {
		writes := append(slices.DeleteFunc(ops, func(op Op) bool { return op.Kind == Get || op.Kind == Loss }),
			Op{Kind: Delete, Key: key, Call: math.MinInt64, Return: math.MinInt64, Outcome: OK})
		stays := map[int64]PastRead{}
		for _, r := range byKey[key] {
			if why := r.wrong(writes, int64(apart)); why != "" {
				v.add("%v\n%s", r, why)
			}
			if r.Call < r.At+int64(staysAfter(apart)) || !r.sure(writes) {
				continue
			}
			if before, known := stays[r.At]; !known {
				stays[r.At] = r
			} else if before.content() != r.content() || before.Expires != r.Expires {
				v.add("the past has changed:\n%v\n%v", before, r)
			}
		}
	})
}

// wrong says why a read can't be true; empty if it can.
func (r PastRead) wrong(writes []Op, apart int64) (why string) {
	why = "and nobody had written that"
	for _, w := range writes {
		if !r.shows(w) || w.Call > r.At+apart || (r.Version != "" && w.versionAt(r.Call) > r.Version) {
			continue
		}
		if !w.acknowledgedAt(r.Call) && !w.openAt(r.Call) {
			if w.Kind != Rewrite {
				why = fmt.Sprintf("%v\nhas had no effect", w)
			}
			continue
		}
		i := slices.IndexFunc(writes, func(later Op) bool { return r.mustPrefer(later, w, apart) })
		if i < 0 {
			return ""
		}
		why = fmt.Sprintf("%v\nwas replaced by\n%v", w, writes[i])
	}
	return why
}

// mustPrefer reports whether later is known to have replaced w by the time of r.
func (r PastRead) mustPrefer(later, w Op, apart int64) bool {
	if !later.acknowledgedAt(r.Call) {
		return false
	}
	version := w.versionAt(r.Call)
	follows := later.Call > w.settled() || (version != "" && later.Version > version)
	isDue := later.Return < r.At-apart || (later.Version != "" && later.Version <= r.Version)
	return follows && isDue
}

// sure reports whether no write of unknown outcome has stored what was read.
func (r PastRead) sure(writes []Op) bool {
	return !slices.ContainsFunc(writes, func(w Op) bool { return r.shows(w) && w.openAt(r.Call) })
}
