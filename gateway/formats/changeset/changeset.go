// Package changeset has the requests and responses of the routes that change several keys of a folder in
// one step, POST /apply/FOLDER/ and POST /undo/FOLDER/:
//
//	{"keys":[{"key":"app/host","version":"000cdd2617b9a1c3-84d0d36bb0bf24ec","value":"db2"},
//	         {"key":"app/logo","value_base64":"/wA=","type":"image/png","flags":3,"expires":1766000000},
//	         {"key":"app/port","version":"000cdd2617b9a1c2-84d0d36bb0bf24ec","check":true},
//	         {"key":"app/old","version":"000cdd2617b9a1c4-84d0d36bb0bf24ec","delete":true}]}
//
// A key without a version is expected to have no value. An undo has only keys and versions.
// Gateways and ringkv share this package; gateway/handlers/apply serves the routes. Start reading at Encode.
package changeset

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"ringkv/gateway/formats/strictjson"
	"ringkv/hashring/protocol/record"
)

// MaxKeys is how many keys a request may change. It may check as many others.
const MaxKeys = record.MaxTransactionKeys

// A Change is one key of a request.
type Change struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version,omitzero"`      // that the key must have; zero for no value
	Value   []byte         `json:"value_base64,omitzero"` // nil for none, unlike an empty value
	Delete  bool           `json:"delete,omitzero"`
	Check   bool           `json:"check,omitzero"` // the key must have its version, and isn't written

	// These go with a Value. Without Type or Flags, the key keeps its own.
	Type    *string `json:"type,omitzero"`
	Flags   *uint64 `json:"flags,omitzero"`
	Expires int64   `json:"expires,omitzero"` // in Unix seconds; 0 for never
	TTL     string  `json:"ttl,omitzero"`     // such as "30s", in place of Expires
}

// HasMetadata reports whether the change names a type, flags or an expiry time.
func (c Change) HasMetadata() bool {
	return c.Type != nil || c.Flags != nil || c.Expires != 0 || c.TTL != ""
}

// A Result is the body of a successful response.
type Result struct {
	Success  bool           `json:"success"`
	Version  record.Version `json:"version,omitzero"`   // of all new values; zero if nothing was written
	MaxBytes int64          `json:"max_bytes,omitzero"` // of the new keys and values; only with ?dry-run
}

// A Conflict is a key that doesn't have the expected version. A 412 lists them as "changed".
type Conflict struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version,omitzero"` // the present one; zero if the key has no value
	Same    bool           `json:"same,omitzero"`    // the key holds what the request would store
	// Deleted is the version of the deletion, if the key was to be deleted and already is. It may be unknown. A
	// mirror's step also gets it for a key that somebody else has deleted.
	Deleted record.Version `json:"deleted,omitzero"`
	Expired bool           `json:"expired,omitzero"` // the key has its version, but the new value's expiry time has passed
}

// ErrTooMany is Decode's error for more than MaxKeys changes, or more than MaxKeys checks.
var ErrTooMany = fmt.Errorf("an atomic change writes at most %d keys, and checks at most as many", MaxKeys)

// Encode returns the body of a request.
func Encode(changes []Change) []byte {
	if changes == nil {
		changes = []Change{}
	}
	body, _ := json.Marshal(map[string][]Change{"keys": changes}) // never fails for this type
	return body
}

// Decode returns the changes in the body of a request, sorted by key. They share no memory with it.
func Decode(body []byte) (changes []Change, err error) {
	if !utf8.Valid(body) { // or a key would be taken for another
		return nil, errors.New("it isn't UTF-8: send other values as value_base64")
	}
	object, err := decodeObject(body)
	if err != nil {
		return nil, err
	}
	found, checks := false, 0
	if err := object.Members([]string{"keys"}, false, func(_ string, list strictjson.Value) error {
		if err := list.Want('['); err != nil {
			return err
		}
		found = true
		for item := range list.Items() {
			change, err := decodeChange(item)
			if err != nil {
				return fmt.Errorf("key number %d: %w", len(changes)+1, err)
			}
			if changes = append(changes, change); change.Check {
				checks++
			}
			if max(checks, len(changes)-checks) > MaxKeys {
				return ErrTooMany
			}
		}
		return nil
	}); err != nil {
		return nil, err
	} else if !found {
		return nil, errors.New(`it has no "keys"`)
	}
	slices.SortFunc(changes, func(a, b Change) int { return strings.Compare(a.Key, b.Key) })
	for i := 1; i < len(changes); i++ {
		if changes[i].Key == changes[i-1].Key {
			return nil, fmt.Errorf("it names the key %.100q twice", changes[i].Key)
		}
	}
	return changes, nil
}

func decodeObject(body []byte) (strictjson.Value, error) {
	object, rest, err := strictjson.First(body)
	if err == nil && len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("something follows the object")
	}
	return object, err
}

var memberNames = []string{"key", "version", "value", "value_base64", "delete", "check", "type", "flags", "expires", "ttl"}

func decodeBool(name string, v strictjson.Value) (bool, error) {
	if string(v) != "true" && string(v) != "false" {
		return false, fmt.Errorf("%q is true or false", name)
	}
	return string(v) == "true", nil
}

func decodeChange(item strictjson.Value) (c Change, err error) {
	err = item.Members(memberNames, false, func(name string, v strictjson.Value) (err error) {
		var text []byte
		switch {
		case v.IsNull():
		case name == "key":
			err = v.String(&c.Key)
		case name == "version":
			if err = v.Text(&text); err == nil && len(text) > 0 {
				err = c.Version.UnmarshalText(text)
			}
		case name == "delete":
			c.Delete, err = decodeBool(name, v)
		case name == "check":
			c.Check, err = decodeBool(name, v)
		case name == "type":
			c.Type = new(string)
			err = v.String(c.Type)
		case name == "flags":
			c.Flags = new(uint64)
			err = v.Uint(c.Flags)
		case name == "expires":
			err = v.Int(&c.Expires)
		case name == "ttl":
			err = v.String(&c.TTL)
		case c.Value != nil:
			err = errors.New("it has two values")
		case name == "value":
			err = v.Text(&text)
			c.Value = append([]byte{}, text...)
		default:
			if err = v.Bytes(&c.Value); c.Value == nil {
				c.Value = []byte{}
			}
		}
		return err
	})
	if err == nil && c.Key == "" {
		err = errors.New(`it has no "key"`)
	}
	return c, err
}
