package historyquery

import (
	"context"
	"encoding/json"
	"iter"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
)

// This file reads the records that many keys had at one time. A query asks for a range, and names the keys that it wants
// of it. So the nodes search each file once for all of these, and skip what lies between them.

// minKeysOfRange is the least number of keys for such a query, which goes to all nodes.
const minKeysOfRange = 8

// ManyKeysPager returns the pager for point-in-time queries with asof.Query.SetKeys. Its pages have one line for each key,
// a tombstone if it had no record. They end early if the remaining keys are better read one by one. maxNameBytes bounds the
// names of one query: it is asof.MaxNamesInBody, or asof.MaxNamesInURL for a caller that must work with nodes of 0.13.
func ManyKeysPager(source Source, maxNameBytes int) func(context.Context, asof.Query) iter.Seq2[[]asof.Line, error] {
	return func(ctx context.Context, all asof.Query) iter.Seq2[[]asof.Line, error] {
		return func(yield func([]asof.Line, error) bool) {
			for keys := all.Keys(); len(keys) >= minKeysOfRange; {
				q, asked := queryOfFirstKeys(all, keys, maxNameBytes)
				if len(asked) < 2 {
					return
				}
				lines, next, err := source.Changes(ctx, q)
				if err != nil {
					yield(nil, err)
					return
				}
				page := lineForEach(asked, lines, next)
				if !yield(page, nil) {
					return
				}
				keys = keys[len(page):]
			}
		}
	}
}

// queryOfFirstKeys restricts q to as many of the sorted keys as fit into maxNameBytes, and returns those.
func queryOfFirstKeys(q asof.Query, keys []string, maxNameBytes int) (asof.Query, []string) {
	q.Prefix = keys[0]
	for !strings.HasPrefix(keys[len(keys)-1], q.Prefix) {
		_, size := utf8.DecodeLastRuneInString(q.Prefix)
		q.Prefix = q.Prefix[:len(q.Prefix)-size]
	}
	n := 0
	for room := maxNameBytes - len(url.QueryEscape(q.Prefix+"[")); n < len(keys); n++ {
		name, _ := json.Marshal(keys[n][len(q.Prefix):]) // never fails for a string
		room -= len(url.QueryEscape(string(name) + ","))
		if room < 0 {
			break
		}
		q.Slots.Add(hashring.SlotOf(keys[n])) // no other slot needs a quorum
	}
	q.Most = n
	q.SetKeys(keys[:n])
	return q, keys[:n]
}

// lineForEach returns a line for each of the sorted keys up to the end of a page.
func lineForEach(keys []string, lines []asof.Line, next *asof.Place) (found []asof.Line) {
	for _, key := range keys {
		if next != nil && key > next.Key {
			break
		}
		i, ok := slices.BinarySearchFunc(lines, key, func(l asof.Line, key string) int { return strings.Compare(l.Key, key) })
		if ok {
			found = append(found, lines[i])
		} else {
			found = append(found, asof.Line{Key: key, Deleted: true})
		}
	}
	return found
}
