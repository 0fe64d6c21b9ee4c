package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// The mean pause after a lost race doubles from minRaceBackoff to maxRaceBackoff.
const (
	maxRaces       = 100
	minRaceBackoff = 2 * time.Millisecond
	maxRaceBackoff = 500 * time.Millisecond
)

// Update changes a key by compare-and-set, and returns its new version. It reads the key, calls change, and stores the
// entry's Value, Type, Flags and Expires. The key keeps its lock. For a key without a value, change gets an entry with
// an empty Version. If change fails, Update stores nothing and returns that error.
//
// If somebody else has written the key meanwhile, Update starts over, up to 100 times, so change may run more than
// once. But at most one of its results is stored. If Update can't find out whether that has happened, it returns an
// *Error with Unknown set.
func (c *Client) Update(ctx context.Context, key string, change func(*Entry) error) (version string, err error) {
	for races, wait := 1, minRaceBackoff; ; races, wait = races+1, min(2*wait, maxRaceBackoff) {
		old, err := c.readEntry(ctx, key)
		if err != nil {
			return "", err
		}
		next := old
		if err := change(&next); err != nil {
			return "", err
		}
		version, err := c.replace(ctx, old, next)
		var failure *Error
		if !errors.As(err, &failure) || failure.Name != "precondition_failed" {
			return version, err
		} else if races == maxRaces {
			failure.Detail = fmt.Sprintf("%q: other writers came first %d times, so nothing was written", key, races)
			return "", failure
		} else if !pause(ctx, wait) {
			return "", ctx.Err()
		}
	}
}

// readEntry returns a key with its exact type and expiry time, which /kv/ doesn't tell. No write can replace the version
// that a rollout shows, so it reads the stored one.
func (c *Client) readEntry(ctx context.Context, key string) (Entry, error) {
	var line jsonEntry
	r := Request{Path: "/export", Query: url.Values{"key": {key}, "prefix": {key}}, stored: true}
	if err := c.call(ctx, r, true, func(_ http.Header, body []byte) error {
		if len(body) == 0 {
			return nil
		}
		return json.Unmarshal(body, &line)
	}); err != nil {
		return Entry{}, err
	}
	e, err := line.entry()
	if e.Key != key { // if a proxy drops ?key, the gateway exports the prefix
		e = Entry{Key: key}
	}
	return e, err
}

// replace stores next if the key still has the version of old.
//
// It uses POST /apply/, since a PUT can't carry flags. Also, nginx repeats a PUT at another gateway if the response is
// lost. That would fail its condition although the write is committed, and Update would apply the change again.
func (c *Client) replace(ctx context.Context, old, next Entry) (version string, err error) {
	change := jsonChange{Key: old.Key, Version: old.Version, Value: append([]byte{}, next.Value...), Flags: &next.Flags}
	if next.Type != old.Type {
		change.Type = &next.Type
	}
	if !next.Expires.IsZero() {
		if !next.Expires.Equal(old.Expires) && !next.Expires.After(time.Now()) {
			return "", &Error{Detail: fmt.Sprintf("%q: Expires is in the past: use Delete to remove a key", old.Key)}
		}
		change.Expires = next.Expires.Add(time.Second - 1).Unix()
	}
	if version, err = c.apply(ctx, change); err != nil {
		return "", err
	}
	return cmp.Or(version, old.Version), nil // an unchanged entry isn't written
}
