package keyspace

import (
	"errors"
	"fmt"
	"sync"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/hashring/protocol/record"
)

// This file has what the commands say of old values that the nodes have dropped from history, or that the gateway
// withholds from the token. They go on with the other keys.

const (
	DroppedPreview = "(dropped)" // stands in the place of such a value in a row
	DroppedReason  = plan.DroppedReason

	WithheldPreview = "(withheld)"
	WithheldAdvice  = "key:read shows only the current value. For old values, set CONSUL_HTTP_TOKEN to a token with key:write " +
		"on the key, or to a reader's token with key:write on " + record.BackupKey + ", but not on all of " + record.ReservedPrefix
)

// ErrDropped is for a value that /log/ has marked as dropped, and that so needs no request.
var ErrDropped = errors.New(DroppedReason)

// errWithheld is for a value that /log/ has marked as withheld.
var errWithheld = errors.New(WithheldAdvice)

// IsDropped reports whether a read has failed because the nodes have dropped the value.
func IsDropped(err error) bool {
	return errors.Is(err, ErrDropped) || client.FailureOf(err).Name == "value_dropped"
}

// DroppedKeys are the keys of which a command has met a dropped value. It is safe for concurrent use.
type DroppedKeys struct {
	mu   sync.Mutex // guards the rest
	Keys output.SomeKeys
	seen map[string]bool
}

// Note reports whether err is about a dropped value, and remembers the key if so.
func (d *DroppedKeys) Note(key string, err error) bool {
	if !IsDropped(err) {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.seen == nil {
		d.seen = map[string]bool{}
	}
	if !d.seen[key] {
		d.seen[key] = true
		d.Keys.Add(1, key)
	}
	return true
}

// Err returns the explanation, or nil if there are no such keys.
func (d *DroppedKeys) Err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.Keys.N == 0 {
		return nil
	}
	return fmt.Errorf("the nodes have dropped old values of %s: ringkv erase has erased them, or they were large and "+
		"short-lived, and filled the history. ringkv log shows which values are left", d.Keys)
}

// Remark prints the explanation, if there are such keys.
func (d *DroppedKeys) Remark(console *output.Console) {
	if err := d.Err(); err != nil {
		console.Hint("%v", err)
	}
}
