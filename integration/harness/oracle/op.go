package oracle

import (
	"fmt"
	"math"
	"time"
)

// Kind is what an operation does.
type Kind uint8

// The kinds of operation.
const (
	Put Kind = iota
	Get
	Delete
	Cas // a put on the condition that a certain value, or none, is there
	// Loss is no client's: from some moment after its call on, and until its return, the key may
	// hold what any write has left, or nothing. It stands for disks that were given up. Only
	// CheckLinear knows it.
	Loss
	// Rewrite stores what the key already holds under a later version: a value if Found is set, or else its absence. It
	// is acknowledged if it renews an expiry. Only CheckPast and CheckLogs know it.
	Rewrite
)

func (k Kind) String() string {
	return [...]string{Put: "put", Get: "get", Delete: "delete", Cas: "cas", Loss: "loss", Rewrite: "rewrite"}[k]
}

// Outcome is what a client knows of an operation when it's over.
type Outcome uint8

// The outcomes. The zero Outcome is Unknown: whatever isn't known to have failed may have happened,
// or may still.
const (
	Unknown Outcome = iota
	OK              // acknowledged; for a Get, answered, be it with a value or with its absence
	Failed          // certain to have had no effect, now and later
)

func (o Outcome) String() string {
	return [...]string{Unknown: "unknown", OK: "ok", Failed: "failed"}[o]
}

// Never is the Return of an operation that hasn't ended.
const Never = math.MaxInt64

// An Op is one operation of one client. Times are in nanoseconds since the history began. Operation
// A is before B when A.Return < B.Call; otherwise they overlap.
type Op struct {
	Client  int
	Kind    Kind
	Key     string
	Value   string // what a Put or a Cas wrote, or what a Get returned
	Found   bool   // of a Get or a Rewrite: there was a value; of a Cas: there was what it wanted
	Wanted  string // by a Cas: the value that must be there
	Absent  bool   // of a Cas: no value must be there, in place of Wanted
	Version string // as answered, empty if it wasn't; sorts as text
	Expires int64  // of what a write stores, in Unix seconds; 0 for never
	Call    int64
	Return  int64
	Outcome Outcome
	Detail  string // of what isn't OK: why, for people
}

func (o Op) String() string {
	what := contentOf(o).String()
	if o.Kind == Cas {
		what = fmt.Sprintf("%v -> %s", content{present: !o.Absent, value: o.Wanted}, what)
		if o.mismatched() {
			what += ", which wasn't there"
		}
	}
	if o.Expires != 0 {
		what += fmt.Sprint(" until ", o.Expires)
	}
	end := "never"
	if o.Return != Never {
		end = time.Duration(o.Return).String()
	}
	text := fmt.Sprintf("client %d %s %q %s [%v..%s] %s",
		o.Client, o.Kind, o.Key, what, time.Duration(o.Call), end, o.Outcome)
	if o.Version != "" {
		text += " version " + o.Version
	}
	if o.Detail != "" {
		text += fmt.Sprintf(" (%.600s)", o.Detail)
	}
	return text
}

// writes reports whether o may have changed its key.
func (o Op) writes() bool {
	return o.Kind != Get && o.Kind != Loss && o.Outcome != Failed && !o.mismatched()
}

// puts reports whether o is there to store a value.
func (o Op) puts() bool { return o.Kind == Put || o.Kind == Cas }

// mismatched reports whether o found something else than it wanted.
func (o Op) mismatched() bool { return o.Kind == Cas && o.Outcome == OK && !o.Found }

// settled is the time by which o's effect, if any, has come: Never for a write whose outcome is
// unknown.
func (o Op) settled() int64 {
	if o.Outcome == Unknown {
		return Never
	}
	return o.Return
}

// openAt reports whether nobody knew at some time what becomes of o.
func (o Op) openAt(t int64) bool { return o.settled() > t }

// acknowledgedAt reports whether o was known at some time to have changed its key.
func (o Op) acknowledgedAt(t int64) bool { return o.writes() && !o.openAt(t) }

// versionAt returns the only version at which o may be in history at some time; empty if it isn't known. Until a client's
// write is acknowledged, its earlier tries may be there.
func (o Op) versionAt(t int64) string {
	if o.Kind != Rewrite && o.openAt(t) {
		return ""
	}
	return o.Version
}
