package keyfile

import (
	"bytes"
	"encoding/json"
	"fmt"

	"ringkv/hashring/protocol/record"
)

// A Holder has the members that /export?locks adds to the line of a key whose lock is held. A Reader refuses
// them, since no import can bring a session back.
type Holder struct {
	Session         string `json:"session"`
	EndsWithSession bool   `json:"ends_with_session,omitzero"`
}

// Lock returns as much of the lock as h knows, nil if nobody holds it.
func (h Holder) Lock() *record.Lock {
	if h.Session == "" {
		return nil
	}
	return &record.Lock{Session: h.Session, Delete: h.EndsWithSession}
}

// AppendLineWithHolder is AppendLine, and adds the Holder if there is one.
func AppendLineWithHolder(b []byte, r record.Record) []byte {
	if b = AppendLine(b, r); r.Holder() == "" {
		return b
	}
	members, _ := json.Marshal(Holder{r.Holder(), r.EndsWithSession()}) // never fails for this type
	members[0] = ','
	return append(append(b[:len(b)-len("}\n")], members...), '\n')
}

// CutHolder takes the Holder out of what AppendLineWithHolder has written.
func CutHolder(line []byte) (plain []byte, h Holder, err error) {
	at := bytes.Index(line, []byte(`,"session":`)) // within a string, the quotes would be escaped
	if at < 0 {
		return line, h, nil
	}
	if err := json.Unmarshal(append([]byte{'{'}, line[at+1:]...), &h); err != nil {
		return nil, h, fmt.Errorf("the holder of a key's lock can't be read: %w", err)
	}
	return append(line[:at:at], "}\n"...), h, nil
}
