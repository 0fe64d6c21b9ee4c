package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"

	"ringkv/deploy/internal/output"
)

var lsCommand = command{
	name: "ls", args: "[PREFIX]", about: "lists the keys and folders that begin with PREFIX",
	more: `
  ringkv ls
  ringkv ls app/
  ringkv ls -r app/

Each line is a full name, in byte order. Without -r, a folder is one line that ends in
a slash. So ls app/ shows what is in that folder, and ls app shows app/ and apple. A
name with control characters is quoted. The exit status is 1 if the list is incomplete,
or if no key begins with PREFIX.

Keys that the ACL token can't read are left out. Keys that -consul-keys keeps in Consul
are listed only if PREFIX itself is kept there.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		recursive := flags.Bool("r", false, "list all keys recursively, instead of one level")
		return func(ctx context.Context, c call) error { return runLs(ctx, c, *recursive) }
	},
}

// lsPageSize is the most names that a gateway sends in one page.
const lsPageSize = 10_000

func runLs(ctx context.Context, c call, recursive bool) error {
	if err := c.gateway.checkIsGateway(ctx); err != nil {
		return err
	}
	out, printed, sawFolder := bufio.NewWriterSize(c.out, 64<<10), 0, false
	l := lister{gateway: c.gateway, prefix: c.arg(), recursive: recursive, pageSize: lsPageSize}
	err := l.each(ctx, func(name string) error {
		printed++
		sawFolder = sawFolder || name == c.arg()+"/"
		if strings.ContainsFunc(name, output.IsInvisible) {
			name = strconv.Quote(name)
		}
		_, err := out.WriteString(name + "\n")
		return err
	})
	err = errors.Join(err, flush(out, err))
	switch {
	case err != nil && printed > 0:
		return fmt.Errorf("the list is incomplete after %s: %w", count(printed, "name"), err)
	case err != nil:
		return err
	case printed == 0 && (l.filtered || c.mayHideKeys(ctx)):
		return errors.New("no key is visible there, but this token can't read all of them: set " +
			"CONSUL_HTTP_TOKEN to one with key:read on the prefix")
	case l.filtered:
		hint("keys that this token can't read are left out")
	}
	if sawFolder && !recursive && c.folderAdvice() != "" {
		hint("to list the keys in %s, add the slash", printable(c.arg()+"/"))
	}
	return c.explainEmptyList(printed, nil)
}

// mayHideKeys reports whether the client lacks the right to read all keys with the prefix. Consul's
// API doesn't tell a client without a token that its list was filtered, but /export refuses it.
func (c call) mayHideKeys(ctx context.Context) bool {
	resp, err := c.gateway.fetch(ctx, request{path: "/export", query: url.Values{"prefix": {c.arg()}}})
	if err == nil {
		defer resp.Body.Close()
	}
	f, ok := errors.AsType[*failure](err)
	return ok && f.answer.Error == "forbidden"
}

// hasKeysBelow reports whether a folder has any key other than the one with its own name.
func (c *client) hasKeysBelow(ctx context.Context, folder string) (found bool, err error) {
	l := lister{gateway: c, prefix: folder, pageSize: 100}
	err = l.each(ctx, func(name string) error {
		if found = name != folder; found {
			return errStopListing
		}
		return nil
	})
	return found, err
}

// errStopListing ends a list early, without an error.
var errStopListing = errors.New("no more names are needed")

// A lister streams the names that begin with a prefix, in constant memory. It is for one list.
type lister struct {
	gateway   *client
	prefix    string
	recursive bool
	pageSize  int

	last     string // the last name passed on; a retry skips the names up to it
	next     string // the token of the page to request; empty for the first, and after the last
	filtered bool   // the gateway has left out keys that the token can't read
}

// each calls do with each name, in order. If it returns nil, the list was complete, or do has
// returned errStopListing.
func (l *lister) each(ctx context.Context, do func(name string) error) error {
	for {
		err := l.gateway.retry(ctx, func() (bool, error) {
			before := l.last
			err := l.page(ctx, do)
			return l.last != before, err
		})
		if errors.Is(err, errStopListing) {
			return nil
		} else if err != nil || l.next == "" {
			return err
		}
	}
}

// page passes on the names of one page. Consul, for keys that are kept there, sends all in one.
func (l *lister) page(ctx context.Context, do func(name string) error) error {
	// Only Consul's API has lists. For a prefix that it can't express, such as "app/.", a shorter one
	// is listed, and pass drops the other names.
	prefix := l.prefix
	for !isConsulName(prefix) {
		prefix = prefix[:len(prefix)-1]
	}
	query := url.Values{"keys": {""}, "per_page": {strconv.Itoa(l.pageSize)}}
	if !l.recursive && !strings.Contains(l.prefix[len(prefix):], "/") {
		query.Set("separator", "/")
	}
	if l.next != "" {
		query.Set("next_token", l.next)
	}
	resp, err := l.gateway.fetch(ctx, request{path: consulKV + prefix, query: query})
	if f, ok := errors.AsType[*failure](err); ok && f.missing {
		l.next = ""
		return nil
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()
	l.filtered = l.filtered || resp.Header.Get("X-Consul-Results-Filtered-By-ACLs") != ""
	if err := eachString(resp.Body, func(name string) error { return l.pass(name, do) }); err != nil {
		return err
	}
	l.next = resp.Header.Get("X-Consul-NextToken")
	return nil
}

// pass calls do with a name, or with its folder, if that belongs to the list and is new.
func (l *lister) pass(name string, do func(name string) error) error {
	rest, matches := strings.CutPrefix(name, l.prefix)
	if !matches && name > l.prefix {
		return errStopListing
	}
	if slash := strings.IndexByte(rest, '/'); matches && slash >= 0 && !l.recursive {
		name = l.prefix + rest[:slash+1]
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
		return truncated(err)
	} else if token != json.Delim('[') {
		return errors.New("the gateway's answer is no list of names")
	}
	for in.More() {
		var s string
		if err := in.Decode(&s); err != nil {
			return truncated(err)
		}
		if err := do(s); err != nil {
			return err
		}
	}
	if _, err := in.Token(); err != nil {
		return truncated(err)
	}
	return nil
}
