package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
)

// This file is what a command says if its result is empty. That is a success if the name exists,
// and an error if it doesn't: it may have a typo.

// orUnchanged explains an empty result of a command about history. since is zero for all of it.
func (c call) orUnchanged(ctx context.Context, since record.Version, printed int, err error) error {
	if printed > 0 || err != nil {
		return err
	}
	if c.arg() != "" {
		known, err := c.hasHistory(ctx)
		if f, ok := errors.AsType[*failure](err); ok && f.answer.Error == "forbidden" {
			known, err = true, nil // there are keys that this token can't read
		}
		if err != nil {
			return fmt.Errorf("find out whether %s exists: %w", shown(c.arg()), err)
		} else if !known {
			return fmt.Errorf("no key is known at %s, now or in the history%s%s", shown(c.arg()),
				c.leadingSlash(), c.slash())
		}
	}
	if since.IsZero() {
		hint("no changes are known there")
	} else {
		hint("%s", c.unchanged())
	}
	return nil
}

// hasHistory reports whether /log/ has any line for the argument. It has one for each key
// that exists, or has existed within the retention.
func (c call) hasHistory(ctx context.Context) (bool, error) {
	resp, err := c.log(ctx, record.Version{}, url.Values{})
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	line, err := firstLine(resp.Body)
	return line != nil, err
}

// firstLine returns the first line of a list, nil if it has none.
func firstLine(list io.Reader) (first []byte, err error) {
	err = eachLine(list, func(line []byte) error {
		if string(line) == "\n" { // a keep-alive
			return nil
		}
		first = line
		return io.EOF
	})
	if first != nil {
		return first, nil
	}
	return nil, err
}

// isMissing reports whether the argument is certain to be neither a key nor a folder with keys.
func (c call) isMissing(ctx context.Context) bool {
	resp, err := c.gateway.ask(ctx, request{path: "/export", query: url.Values{"prefix": {c.arg()}}})
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	line, err := firstLine(resp.Body)
	if line == nil {
		return err == nil
	}
	first, err := keyfile.ParseLine(line)
	return err == nil && first.Key != c.arg() && !strings.HasSuffix(c.arg(), "/")
}

// orNoKey explains an empty list of keys. Only for a whole cluster is that a success.
func (c call) orNoKey(found int, err error) error {
	switch {
	case found > 0 || err != nil:
		return err
	case c.arg() == "":
		hint("there are no keys")
		return nil
	}
	return fmt.Errorf("there is no key that begins with %q%s", c.arg(), c.leadingSlash())
}

// unchanged says that nothing has changed since the time that was asked for.
func (c call) unchanged() string {
	if c.arg() == "" {
		return "all keys are what they were then"
	}
	return shown(c.arg()) + " is what it was then" + c.slash()
}

// slash reminds people of the slash that a folder's name ends in, if there is none.
func (c call) slash() string {
	if c.arg() == "" || strings.HasSuffix(c.arg(), "/") {
		return ""
	}
	return ". If it is a folder, add a slash: " + shown(strings.TrimLeft(c.arg(), "/")+"/")
}

// leadingSlash tells people who know `consul kv` that a slash at the beginning is part of a name:
// /kv/ can store such keys.
func (c call) leadingSlash() string {
	if !strings.HasPrefix(c.arg(), "/") {
		return ""
	}
	return ". Leave out the leading slash: unlike consul kv, ringkv takes it as part of the name"
}
