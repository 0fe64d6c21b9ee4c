package record

import (
	"strings"
	"time"
)

// A Lock is the lock state of a key. It is part of the key's record, so the holder and the value
// change in one step, and a key can't have two holders whatever Consul says of their sessions.
//
//	acquire by s     Session s, Index 1
//	release          Index 1
//	acquire by t     Session t, Index 2
//	t expires        Index 2, Until = now + t's Delay     a tombstone, if t has Delete
//
// Only records that a lock operation or a transaction of several keys wrote have a Lock, and their
// successors while it is in force.
// Like its record, a Lock is never changed once made.
type Lock struct {
	Session string `json:"session,omitempty"` // ID of the Consul session that holds the lock, if any
	Index   uint64 `json:"index,omitempty"`   // Consul's LockIndex: acquisitions since the last plain write

	// These are copied from the session, since nobody can ask for them once it has ended.
	Delete bool          `json:"delete,omitempty"`   // the session's end deletes the key
	Delay  time.Duration `json:"delay_ns,omitempty"` // the session's lock delay, in whole milliseconds

	Until int64 `json:"until_ms,omitempty"` // end of a running lock delay in Unix time; 0 for none

	// Pending is the transaction that has locked the key, zero for none: see transaction.go.
	Pending Version `json:"pending,omitzero"`
}

// MaxSession is the length of the longest session ID that a Lock may have.
const MaxSession = 36

// Holder returns the session that holds the key's lock, empty if none does.
func (r Record) Holder() string {
	if r.Lock == nil {
		return ""
	}
	return r.Lock.Session
}

// EndsWithSession reports whether the key is deleted when the session that holds it ends.
func (r Record) EndsWithSession() bool { return r.Holder() != "" && r.Lock.Delete }

// LockIndex returns how often the key was acquired since its last plain write.
func (r Record) LockIndex() uint64 {
	if r.Lock == nil {
		return 0
	}
	return r.Lock.Index
}

// Delayed reports whether a lock delay keeps all sessions from acquiring the key.
func (r Record) Delayed(now time.Time) bool { return r.Lock != nil && r.Lock.Until > now.UnixMilli() }

// Locked reports whether the key has a holder or a running lock delay, which a write has to keep.
func (r Record) Locked(now time.Time) bool { return r.Holder() != "" || r.Delayed(now) }

// LockAfterWrite returns the Lock of the record that an ordinary write or deletion puts in place
// of r. As in Consul, a write keeps the holder and resets the index, and a deletion ends the lock.
// A lock delay outlasts both.
func (r Record) LockAfterWrite(deletes bool, now time.Time) *Lock {
	switch {
	case r.Delayed(now):
		return &Lock{Until: r.Lock.Until}
	case r.Holder() == "":
		return nil
	case deletes:
		return &Lock{}
	}
	return &Lock{Session: r.Lock.Session, Delete: r.Lock.Delete, Delay: r.Lock.Delay}
}

// AfterSessionEnd returns what replaces r when a session has ended: the released value or a
// tombstone, with the session's lock delay. It returns nil if the session doesn't hold the key.
func (r Record) AfterSessionEnd(session string, now time.Time) *Record {
	if session == "" || r.Holder() != session {
		return nil
	}
	lock := &Lock{}
	if r.Lock.Delay > 0 {
		lock.Until = now.Add(r.Lock.Delay).UnixMilli()
	}
	if r.Lock.Delete {
		return &Record{Key: r.Key, Deleted: true, Lock: lock}
	}
	lock.Index = r.Lock.Index
	return &Record{Key: r.Key, Type: r.Type, Flags: r.Flags, Expires: r.Expires, Value: r.Value,
		Lock: lock}
}

// Ordered reports whether a list that shows r must also show all writes that were acknowledged
// before it. A semaphore relies on that: it evicts the holders that its coordination key names, if
// the same list lacks their locked keys.
func (r Record) Ordered() bool { return r.Lock != nil || IsSemaphoreKey(r.Key) }

// IsSemaphoreKey reports whether key has the name of the coordination key of a Consul semaphore.
func IsSemaphoreKey(key string) bool { return key == ".lock" || strings.HasSuffix(key, "/.lock") }
