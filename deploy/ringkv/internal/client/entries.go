package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	library "ringkv/gateway/client"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// An Entry is a key of /list/ with its metadata, or else a folder.
type Entry struct {
	Key     string         `json:"key"`
	Version record.Version `json:"version"`
	Size    int64          `json:"size"`
	Type    string         `json:"type,omitempty"`
	Flags   uint64         `json:"flags,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Session string         `json:"session,omitempty"`

	Value    []byte `json:"-"` // only with EntryLister.Values
	IsFolder bool   `json:"-"` // only Key is set then
}

// An EntryLister reads the entries whose names begin with a prefix, a page of /list/ at a time. Unlike a Lister, it
// doesn't see the keys that are in Consul.
type EntryLister struct {
	Gateway           *Client
	Prefix            string
	Recursive, Values bool

	Filtered bool // the gateway has left out keys that the token can't read
}

// All yields the entries in the order of their names.
func (l *EntryLister) All(ctx context.Context) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for after := before(l.Prefix); ; {
			entries, next, err := l.page(ctx, after)
			if err != nil {
				yield(Entry{}, err)
				return
			}
			for _, e := range entries {
				matches := strings.HasPrefix(e.Key, l.Prefix)
				if (matches && !yield(e, nil)) || (!matches && e.Key > l.Prefix) {
					return
				}
			}
			after = next
			if next == "" {
				return
			}
		}
	}
}

// before returns a name that sorts just before a prefix within its folder, or "" to list that folder from its start.
func before(prefix string) string {
	last, size := utf8.DecodeLastRuneInString(prefix)
	name := prefix[:len(prefix)-size] + string([]rune{last - 1, utf8.MaxRune})
	if last == '/' || name >= prefix || keyname.Check(name) != nil {
		return ""
	}
	return name
}

// page returns the entries behind a name in the prefix's folder, and the name at which the next page begins.
func (l *EntryLister) page(ctx context.Context, after string) (entries []Entry, next string, err error) {
	r := Request{Path: "/list/", Key: l.Prefix[:strings.LastIndex(l.Prefix, "/")+1],
		Query: url.Values{"after": {after}, "recursive": {fmt.Sprint(l.Recursive)}, "values": {fmt.Sprint(l.Values)}}}
	shouldRetry := func(f *Failure) bool {
		if f.Transient {
			l.Gateway.announceRetry(f)
		}
		return f.Transient
	}
	var page library.Page
	if err := l.Gateway.withLibrary(ctx, r, shouldRetry, func(c *library.Client) (err error) {
		page, err = c.ListPage(ctx, r.Key, r.Query)
		return err
	}); err != nil {
		return nil, "", err
	}
	if leftOut := l.Gateway.leftOut.Load(); leftOut != nil {
		if err := l.Gateway.rejectPinsAmong(ctx, l.Prefix, *leftOut); err != nil {
			return nil, "", err
		}
	}
	l.Filtered = l.Filtered || page.Filtered
	for _, k := range page.Keys {
		e := Entry{Key: k.Key, Size: k.Size, Type: k.Type, Flags: k.Flags, Session: k.Session, Value: k.Value}
		if e.Version, err = record.ParseVersion(k.Version); err != nil && k.Version != "" {
			return nil, "", fmt.Errorf("%w: %w", ErrUnreadable, err)
		}
		if !k.Expires.IsZero() {
			e.Expires = k.Expires.Unix()
		}
		entries = append(entries, e)
	}
	for _, folder := range page.Folders {
		entries = append(entries, Entry{Key: folder, IsFolder: true})
	}
	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Key, b.Key) })
	return entries, page.Next, nil
}
