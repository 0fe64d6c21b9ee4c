package reqtrace

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"ringkv/hashring/base/keyname"
)

// maxListBytes bounds the names that a line lists as read, as written, and as denied, each. It keeps a line of
// ordinary names below the 16 KiB at which container runtimes split lines.
const maxListBytes = 4 << 10

// Names are the keys and prefixes that a request names besides those in its URL.
type Names struct{ Reads, Writes, Denied NameSet }

// WithNames calls use with the names of a request, while no other goroutine has them.
func WithNames(ctx context.Context, use func(*Names)) {
	Of(ctx).withDetails(func(d *details) { use(&d.names) })
}

// Of returns the names that are written, or else those that are read.
func (n *Names) Of(isWrite bool) *NameSet {
	if isWrite {
		return &n.Writes
	}
	return &n.Reads
}

// AppendTo appends the names as fields of a log line.
func (n *Names) AppendTo(attrs []slog.Attr) []slog.Attr {
	attrs = n.Reads.appendTo(attrs, "read_keys", "read_prefixes")
	attrs = n.Writes.appendTo(attrs, "write_keys", "write_prefixes")
	attrs = n.Denied.appendTo(attrs, "denied_keys", "denied_prefixes")
	if n.Reads.truncated || n.Writes.truncated || n.Denied.truncated {
		attrs = append(attrs, slog.Bool("truncated", true))
	}
	return attrs
}

// A NameSet lists names within maxListBytes. Each name that was added is among its keys, or begins with one of its
// prefixes, so a search for a key never misses the request.
type NameSet struct {
	keys, prefixes []string
	bytes          int
	truncated      bool
	rest           cover // of the names that didn't fit
}

// Add adds the name of a key, or a prefix.
func (s *NameSet) Add(name string, isPrefix bool) {
	if start := Searchable(name); start != name {
		name, isPrefix = start, true
	}
	list := &s.keys
	if isPrefix {
		list = &s.prefixes
	}
	switch size := listedSize(name); {
	case s.truncated:
		s.rest.add(name)
	case slices.Contains(*list, name):
	case s.bytes+size > maxListBytes:
		s.truncated = true
		s.rest.add(name)
	default:
		*list, s.bytes = append(*list, name), s.bytes+size
	}
}

// IsEmpty reports whether no name was added.
func (s *NameSet) IsEmpty() bool { return s.bytes == 0 }

// listedSize returns the bytes that a name takes in a JSON list, without escapes.
func listedSize(name string) int { return len(name) + len(`"",`) }

func (s *NameSet) appendTo(attrs []slog.Attr, keysField, prefixesField string) []slog.Attr {
	add := func(field string, names []string) {
		if len(names) > 0 { // as JSON in the text format too, where a list of names with spaces would be ambiguous
			list, _ := json.Marshal(names) // strings can't fail
			attrs = append(attrs, slog.Any(field, json.RawMessage(list)))
		}
	}
	add(keysField, s.keys)
	add(prefixesField, slices.Concat(s.prefixes, s.rest.prefixes))
	return attrs
}

// Searchable returns the beginning of a name that a line can show unchanged.
func Searchable(name string) string {
	name = name[:min(len(name), keyname.MaxLen)]
	if i := strings.IndexFunc(name, func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }); i >= 0 {
		return name[:i]
	}
	return name
}
