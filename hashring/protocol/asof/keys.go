package asof

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// These limits are for the JSON array of a query's names.
const (
	// MaxNamesInURL is what a URL takes of them, once they are escaped. With the slots, they must fit a node's limit on
	// headers.
	MaxNamesInURL = 8000
	// MaxNamesInBody is what the body of a POST takes. A node of 0.13 rejects that method.
	MaxNamesInBody = 256 << 10
)

// A keyList is a JSON array of names without the query's prefix, in order.
type keyList string

func (l keyList) decode() (names []string, err error) {
	if l == "" {
		return nil, nil
	}
	if json.Unmarshal([]byte(l), &names) != nil || len(names) == 0 || !slices.IsSorted(names) {
		return nil, errors.New("want a sorted JSON array of names, or nothing for all")
	}
	return names, nil
}

// SetKeys lets a node leave out all keys but these, which are sorted, valid UTF-8, and begin with Prefix. No keys stand
// for all.
func (q *Query) SetKeys(keys []string) {
	q.keys = ""
	if len(keys) == 0 {
		return
	}
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = strings.TrimPrefix(key, q.Prefix)
	}
	text, _ := json.Marshal(names) // never fails for strings
	q.keys = keyList(text)
}

// HasKeys reports whether SetKeys has restricted the query.
func (q *Query) HasKeys() bool { return q.keys != "" }

// Keys returns what SetKeys has set.
func (q *Query) Keys() []string {
	keys, _ := q.keys.decode() // ParseQuery has checked the text
	for i := range keys {
		keys[i] = q.Prefix + keys[i]
	}
	return keys
}
