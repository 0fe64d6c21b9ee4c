// Package streamtest is the client of /watch/ for tests. It keeps a copy of a folder as the manual says, and shares
// no code with the server. Start reading at Copy.Add.
package streamtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// A Line is any line of a stream.
type Line struct {
	Reset bool

	Key, Value, Type, Version string
	KeyBytes                  []byte `json:"key_base64"`
	ValueBytes                []byte `json:"value_base64"`
	Flags                     uint64
	Expires                   int64
	Delete                    bool

	Cursor, Cluster    string
	Keys               int
	Time               time.Time
	Snapshot, Filtered bool

	Error, Detail string
}

// ErrEnded says that a stream has ended with an error of the gateway.
var ErrEnded = errors.New("the gateway has ended the stream")

// A Copy is a client's copy of a folder. The zero value is empty, and has no cursor.
type Copy struct {
	Keys  map[string]Line
	Batch []Line // the last whole batch, without its end line
	End   Line   // its end line

	pending []Line
}

// Resume drops the batch that was cut off, and returns the cursor.
func (c *Copy) Resume() string {
	c.pending = nil
	return c.End.Cursor
}

// Add takes the next line, and reports whether that has ended a batch. Errors other than ErrEnded are faults of the
// gateway.
func (c *Copy) Add(text []byte) (applied bool, err error) {
	var l Line
	if err := json.Unmarshal(text, &l); err != nil {
		return false, fmt.Errorf("the line %.200q: %w", text, err)
	} else if l.Error != "" {
		return false, fmt.Errorf("%w: %s: %s", ErrEnded, l.Error, l.Detail)
	}
	if l.Cursor == "" {
		l.Key, l.Value = l.Key+string(l.KeyBytes), l.Value+string(l.ValueBytes)
		c.pending = append(c.pending, l)
		return false, nil
	}
	c.Batch, c.End, c.pending = c.pending, l, nil
	for _, l := range c.Batch {
		if l.Reset || c.Keys == nil {
			c.Keys = map[string]Line{}
		}
		if l.Delete {
			delete(c.Keys, l.Key)
		} else if !l.Reset {
			c.Keys[l.Key] = l
		}
	}
	if len(c.Keys) != c.End.Keys {
		return true, fmt.Errorf("the copy has %d keys at the line %s", len(c.Keys), text)
	}
	return true, nil
}
