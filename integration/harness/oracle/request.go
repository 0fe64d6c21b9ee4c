package oracle

import (
	"fmt"
	"strings"
	"time"
)

// A Verb is what a Request does.
type Verb uint8

// The verbs of Consul's KV API that CheckLocks knows.
const (
	Read Verb = iota
	List      // ?recurse of the folder that Key names
	Set
	Remove
	Acquire
	Release
)

func (v Verb) String() string {
	return [...]string{"read", "list", "set", "remove", "acquire", "release"}[v]
}

// An Entry is what a read shows of a key. The zero Entry is an absent key. No two writes of a key have
// the same value, so an Entry also stands for its ModifyIndex.
type Entry struct {
	Value     string
	Session   string
	LockIndex uint64
}

// A Condition is the ?cas of a write, or a check in its transaction.
type Condition struct {
	Key     string
	Session string // the session that must hold the key; empty if the key must be Entry instead
	Entry   Entry
}

// A Request is one call of Consul's KV API. Unlike an Op, it may involve sessions, and several keys of
// one folder. Times are as in an Op.
type Request struct {
	Client  int
	Verb    Verb
	Key     string
	Value   string      // what Set, Acquire and Release write; never empty
	Session string      // the session of Acquire and Release
	If      []Condition // the conditions of Set and Remove

	Call, Return   int64
	Outcome        Outcome
	Refused        bool             // the outcome is OK, and the answer was false or 409
	InvalidSession bool             // the outcome is Failed, and the answer was that Session has ended
	Seen           map[string]Entry // the keys that Read or List found
	Detail         string           // why the outcome isn't OK
}

func (r Request) String() string {
	text := fmt.Sprintf("client %d %v %q", r.Client, r.Verb, r.Key)
	if r.Value != "" {
		text += fmt.Sprintf(" %q", r.Value)
	}
	if r.Session != "" {
		text += " by " + r.Session
	}
	if len(r.If) > 0 {
		text += fmt.Sprintf(" if %v", r.If)
	}
	end := "never"
	if r.Return != Never {
		end = time.Duration(r.Return).String()
	}
	text += fmt.Sprintf(" [%v..%s] %v", time.Duration(r.Call), end, r.Outcome)
	switch {
	case r.Refused:
		return text + ", refused"
	case r.Detail != "":
		return text + fmt.Sprintf(" (%.600s)", r.Detail)
	case r.reads() && r.Outcome == OK:
		return text + fmt.Sprintf(" %v", r.Seen)
	}
	return text
}

func (r Request) reads() bool { return r.Verb == Read || r.Verb == List }

// folder returns Key up to and including its last slash.
func (r Request) folder() string { return r.Key[:strings.LastIndex(r.Key, "/")+1] }

// A Session is one of Consul's sessions, and what became of it.
type Session struct {
	Delete   bool          // its end deletes its keys, instead of releasing them
	Delay    time.Duration // its lock delay
	Ended    int64         // when Consul first lacked it; Never while it lives
	Restored bool          // a snapshot of Consul brought it back after that
}

// Sessions are all sessions of a history, by their IDs.
type Sessions map[string]Session
