package accesslog

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/changeset"
	"ringkv/gateway/internal/top"
	"ringkv/gateway/keyname"
)

// This file collects the keys in the bodies of requests. Handlers note them before they authorize them, so that the
// line of a denied request has them too.

// maxListBytes bounds the names that a line lists as read, as written, and as denied, each. It keeps a line of
// ordinary names below the 16 KiB at which container runtimes split lines.
const maxListBytes = 4 << 10

// NoteOperations records the keys and prefixes of a transaction.
func NoteOperations(ctx context.Context, ops consul.TxnOps) {
	note(ctx, func(e *entry) {
		for _, op := range ops {
			if op.KV != nil {
				isPrefix, isWrite := top.KindOf(op.KV)
				e.set(isWrite).add(op.KV.Key, isPrefix)
			}
		}
	})
}

// NoteDenied records the operations of a transaction that were denied. As in Consul, its status doesn't show that.
func NoteDenied(ctx context.Context, ops consul.TxnOps) {
	note(ctx, func(e *entry) {
		for _, op := range ops {
			isPrefix, _ := top.KindOf(op.KV)
			e.denied.add(op.KV.Key, isPrefix)
		}
	})
}

// NoteChanges records the keys of an atomic change.
func NoteChanges(ctx context.Context, changes []changeset.Change) {
	note(ctx, func(e *entry) {
		for _, c := range changes {
			e.set(!c.Check).add(c.Key, false)
		}
	})
}

// NoteWrites records keys that a request asks to change.
func NoteWrites(ctx context.Context, keys []string) {
	note(ctx, func(e *entry) {
		for _, name := range keys {
			e.writes.add(name, false)
		}
	})
}

func note(ctx context.Context, add func(*entry)) {
	if e := entryOf(ctx); e != nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		add(e)
	}
}

func (e *entry) set(isWrite bool) *nameSet {
	if isWrite {
		return &e.writes
	}
	return &e.reads
}

// A nameSet lists names within maxListBytes. Each name that was added is among its keys, or begins with one of its
// prefixes, so a search for a key never misses the request.
type nameSet struct {
	keys, prefixes []string
	bytes          int
	truncated      bool
	rest           string // if truncated, the common prefix of the names that didn't fit
}

func (s *nameSet) add(name string, isPrefix bool) {
	if start := searchable(name); start != name {
		name, isPrefix = start, true
	}
	list := &s.keys
	if isPrefix {
		list = &s.prefixes
	}
	switch size := len(name) + len(`"",`); {
	case s.truncated:
		s.rest = commonPrefix(s.rest, name)
	case slices.Contains(*list, name):
	case s.bytes+size > maxListBytes:
		s.truncated, s.rest = true, name
	default:
		*list, s.bytes = append(*list, name), s.bytes+size
	}
}

func (s *nameSet) appendTo(attrs []slog.Attr, keysField, prefixesField string) []slog.Attr {
	add := func(field string, names []string) {
		if len(names) > 0 { // as JSON in the text format too, where a list of names with spaces would be ambiguous
			list, _ := json.Marshal(names) // strings can't fail
			attrs = append(attrs, slog.Any(field, json.RawMessage(list)))
		}
	}
	add(keysField, s.keys)
	if s.truncated {
		add(prefixesField, append(slices.Clip(s.prefixes), s.rest))
	} else {
		add(prefixesField, s.prefixes)
	}
	return attrs
}

// searchable returns the beginning of a name that a line can show unchanged.
func searchable(name string) string {
	name = name[:min(len(name), keyname.MaxLen)]
	if i := strings.IndexFunc(name, func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }); i >= 0 {
		return name[:i]
	}
	return name
}

// commonPrefix returns the whole characters with which both a and b begin.
func commonPrefix(a, b string) string {
	for i, r := range a {
		if !strings.HasPrefix(b[i:], a[i:i+utf8.RuneLen(r)]) {
			return a[:i]
		}
	}
	return a
}
