package client

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"net/url"
	"strconv"
	"strings"
)

// Every list of a folder is an iterator, which ends after its first error. Three routes serve them:
//
//	Export        whole records, all or none, without the keys that are in Consul
//	EntryLister   the keys that the token may read, without those that are in Consul
//	Lister        only names, including those that are in Consul

// errStopListing ends a list early, without an error.
var errStopListing = errors.New("no more keys are needed")

// listOf returns the items that each passes to do, and then its error, if any.
func listOf[T any](each func(do func(T) error) error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		err := each(func(item T) error {
			if !yield(item, nil) {
				return errStopListing
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopListing) {
			yield(*new(T), err)
		}
	}
}

// ForEach calls do with each item of a list, and returns the first error of either.
func ForEach[T any](list iter.Seq2[T, error], do func(T) error) error {
	for item, err := range list {
		if err != nil {
			return err
		}
		if err := do(item); err != nil {
			return err
		}
	}
	return nil
}

// HasKeysBelow reports whether a folder has any key other than the one with its own name.
func (c *Client) HasKeysBelow(ctx context.Context, folder string) (bool, error) {
	for name, err := range (&Lister{Gateway: c, Prefix: folder, PageSize: 100}).All(ctx) {
		if err != nil || name != folder {
			return err == nil, err
		}
	}
	return false, nil
}

// HasFolder is HasKeysBelow, but also counts an empty folder as Consul's UI makes it: a key with the folder's name.
func (c *Client) HasFolder(ctx context.Context, folder string) (bool, error) {
	for _, err := range (&Lister{Gateway: c, Prefix: folder, PageSize: 100}).All(ctx) {
		return err == nil, err
	}
	return false, nil
}

// A Lister streams the names that begin with a prefix, in constant memory. It is for one list.
type Lister struct {
	Gateway   *Client
	Prefix    string
	Recursive bool
	PageSize  int

	last     string // the last name passed on; a retry skips the names up to it
	next     string // the token of the page to request; empty for the first, and after the last
	Filtered bool   // the gateway has left out keys that the token can't read
}

// All yields the names in order.
func (l *Lister) All(ctx context.Context) iter.Seq2[string, error] {
	return listOf(func(do func(name string) error) error {
		for {
			err := l.Gateway.Retry(ctx, func() (bool, error) {
				before := l.last
				err := l.page(ctx, do)
				return l.last != before, err
			})
			if err != nil || l.next == "" {
				return err
			}
		}
	})
}

// page passes on the names of one page. Consul, for keys that are kept there, sends all in one.
func (l *Lister) page(ctx context.Context, do func(name string) error) error {
	// Only Consul's API also lists the keys that are in Consul. For a prefix that it can't express, such as "app/.",
	// a shorter one is listed, and pass drops the other names.
	prefix := l.Prefix
	for !IsConsulName(prefix) {
		prefix = prefix[:len(prefix)-1]
	}
	query := url.Values{"keys": {""}, "per_page": {strconv.Itoa(l.PageSize)}}
	if !l.Recursive && !strings.Contains(l.Prefix[len(prefix):], "/") {
		query.Set("separator", "/")
	}
	if l.next != "" {
		query.Set("next_token", l.next)
	}
	resp, err := l.Gateway.Fetch(ctx, Request{Path: ConsulKV + prefix, Query: query})
	if FailureOf(err).Missing {
		l.next = ""
		return nil
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()
	l.Filtered = l.Filtered || resp.Header.Get("X-Consul-Results-Filtered-By-ACLs") != ""
	if err := eachString(resp.Body, func(name string) error { return l.pass(name, do) }); err != nil {
		return err
	}
	l.next = resp.Header.Get("X-Consul-NextToken")
	return nil
}

// pass calls do with a name, or with its folder, if that belongs to the list and is new.
func (l *Lister) pass(name string, do func(name string) error) error {
	rest, matches := strings.CutPrefix(name, l.Prefix)
	if !matches && name > l.Prefix {
		return errStopListing
	}
	if slash := strings.IndexByte(rest, '/'); matches && slash >= 0 && !l.Recursive {
		name = l.Prefix + rest[:slash+1]
	}
	if !matches || name <= l.last {
		return nil
	}
	l.last = name
	return do(name)
}

// eachString calls do with each element of a JSON array of strings, as it arrives.
func eachString(array io.Reader, do func(string) error) error {
	in := json.NewDecoder(array)
	if token, err := in.Token(); err != nil {
		return Truncated(err)
	} else if token != json.Delim('[') {
		return errors.New("the gateway's response is no list of names")
	}
	for in.More() {
		var s string
		if err := in.Decode(&s); err != nil {
			return Truncated(err)
		}
		if err := do(s); err != nil {
			return err
		}
	}
	if _, err := in.Token(); err != nil {
		return Truncated(err)
	}
	return nil
}
