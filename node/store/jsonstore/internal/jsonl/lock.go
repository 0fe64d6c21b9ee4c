package jsonl

import (
	"bytes"
	"strings"
	"time"

	"ringkv/hashring/protocol/jsonfield"
	"ringkv/hashring/protocol/record"
)

// appendLock appends the member that locksFormat adds to a line, unless the record has no lock.
// Only index is always there.
//
//	"lock":{"index":2,"session":"…","delete":true,"delay_ms":15000,"until_ms":1798275500000,"pending":"…"}
func appendLock(b []byte, lock *record.Lock) []byte {
	if lock == nil {
		return b
	}
	b = appendUint(append(b, `,"lock":{"index":`...), lock.Index)
	if lock.Session != "" {
		b = jsonfield.Append(append(b, ','), "session", bytesOf(lock.Session))
	}
	if lock.Delete {
		b = append(b, `,"delete":true`...)
	}
	if delay := lock.Delay.Milliseconds(); delay != 0 {
		b = appendUint(append(b, `,"delay_ms":`...), uint64(delay))
	}
	if lock.Until != 0 {
		b = appendUint(append(b, `,"until_ms":`...), uint64(lock.Until))
	}
	b = appendVersionField(b, `,"pending":"`, lock.Pending)
	return append(b, '}')
}

// lock reads what appendLock writes. The result doesn't alias the line.
func (s *scanner) lock() (lock *record.Lock, ok bool) {
	if !s.literal(`,"lock":{"index":`) {
		return nil, true
	}
	lock = &record.Lock{}
	if lock.Index, ok = s.uint(); !ok {
		return nil, false
	}
	if bytes.HasPrefix(s.rest(), []byte(`,"session`)) {
		session, ok := s.string(`,"session`)
		if !ok {
			return nil, false
		}
		lock.Session = strings.Clone(session)
	}
	lock.Delete = s.literal(`,"delete":true`)
	if s.literal(`,"delay_ms":`) {
		delay, _ := s.uint()
		lock.Delay = time.Duration(delay) * time.Millisecond
	}
	if s.literal(`,"until_ms":`) {
		until, _ := s.uint()
		lock.Until = int64(until)
	}
	if !s.version(`,"pending":"`, &lock.Pending) {
		return nil, false
	}
	return lock, s.literal(`}`)
}
