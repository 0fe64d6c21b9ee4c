package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/url"
	"time"
)

// heartbeat is how often the gateway is to send a batch, even an empty one.
const heartbeat = 10 * time.Second

// Watch keeps a copy of a folder such as "app/", of one key such as "app/limit", or with "" of all keys. It calls
// changed with the keys that the token may read, by their full names: once at the start, and then after each change.
// Changes in quick succession may come as one. changed may keep the map, but must not modify the bytes of the values.
//
// Watch waits for a gateway that hasn't started yet. After a transient failure, it reconnects for as long as it takes, and
// resumes where it was. It returns the error of ctx, that of changed, or an *Error that no retry mends. In place of an
// empty copy, it fails as List does, and also if it starts on a missing key that has the name of a folder.
func (c *Client) Watch(ctx context.Context, name string, changed func(keys map[string]Entry) error) error {
	return c.watch(ctx, name, changed, func() error { return nil })
}

// watch is Watch, and calls unchanged whenever the gateway confirms that the keys are current, as after a reconnection.
func (c *Client) watch(ctx context.Context, name string, changed func(map[string]Entry) error, unchanged func() error) error {
	keys, isFirst := watchedKeys{}, true
	return c.Stream(ctx, name, func(batch []json.RawMessage) error {
		if len(batch) == 1 {
			return unchanged()
		}
		isReset, filtered, err := keys.update(batch)
		if err != nil {
			return err
		}
		// A change of the token's rights comes as a reset. Deletions that empty the copy are no error.
		if len(keys) == 0 && (isFirst || (isReset && filtered)) {
			if err := c.checkEmpty(ctx, name, Page{Filtered: filtered}); err != nil {
				return err
			}
		}
		isFirst = false
		return changed(maps.Clone(keys))
	})
}

// watchedKeys is the copy of a folder that a stream keeps current.
type watchedKeys map[string]Entry

// update applies a batch. It reports whether that has replaced all keys, and whether some may be hidden from the token.
func (keys watchedKeys) update(batch []json.RawMessage) (isReset, filtered bool, _ error) {
	for _, text := range batch {
		var line struct {
			jsonEntry
			Reset, Delete, Filtered bool
		}
		if err := json.Unmarshal(text, &line); err != nil {
			return false, false, unreadable(err)
		}
		switch e, err := line.entry(); {
		case err != nil:
			return false, false, err
		case line.Reset:
			clear(keys)
			isReset = true
		case line.Filtered:
			filtered = true
		case line.Delete:
			delete(keys, e.Key)
		case e.Key != "": // later releases may add other kinds of lines
			keys[e.Key] = e
		}
	}
	return isReset, filtered, nil
}

// Stream is Watch without the copy. It calls do with the lines of each whole batch of /watch/, heartbeats included.
// The last line of a batch has the cursor.
func (c *Client) Stream(ctx context.Context, name string, do func(batch []json.RawMessage) error) error {
	r := Request{Path: "/watch/", Key: name, Query: url.Values{"heartbeat": {heartbeat.String()}}, Header: http.Header{
		"Ringkv-End-Marker": {"true"},     // required behind a proxy that speaks HTTP/1.0
		"Accept-Encoding":   {"identity"}, // a proxy that compresses holds lines back
	}}
	if !isFolder(name) {
		r.Query.Set("single", "")
	}
	// A rotation may revoke the old token before the file has the new one, or before all of Consul knows that.
	tokenRetries := 0
	for wait := minBackoff; ; wait = min(2*wait, maxBackoff) {
		var err error
		failure := c.readBatches(ctx, r, func(batch []json.RawMessage, cursor string) bool {
			r.Query.Set("cursor", cursor)
			wait, tokenRetries, err = minBackoff, maxRetries, do(batch)
			return err == nil
		})
		if failure != nil && failure.Name == "forbidden" && c.followsTokenFile() && tokenRetries > 0 {
			failure.Retryable = true
			tokenRetries--
		}
		if failure != nil && failure.mayBeStarting { // a service may start before its gateway
			failure.Retryable = true
		}
		switch {
		case failure == nil:
			return err
		case c.shouldRetry(ctx, failure) && pause(ctx, c.backoff(wait)):
		case ctx.Err() != nil:
			return ctx.Err()
		default:
			return failure
		}
	}
}

// readBatches reads one stream until it fails, or yield returns false.
func (c *Client) readBatches(ctx context.Context, r Request, yield func([]json.RawMessage, string) bool) *Error {
	resp, failure := c.send(ctx, r, timeouts{header: 3 * heartbeat, read: 3 * heartbeat, endless: true})
	if failure != nil {
		return failure
	}
	defer resp.Body.Close()
	var batch []json.RawMessage
	limited := &io.LimitedReader{R: resp.Body}
	for in := bufio.NewReader(limited); ; {
		limited.N = maxJSON
		text, err := in.ReadBytes('\n')
		if err != nil { // a gateway never ends a stream without an error line, but a proxy may
			return truncated(err)
		} else if len(bytes.TrimSpace(text)) == 0 {
			continue
		}
		var line struct {
			Problem
			Cursor string
		}
		if err := json.Unmarshal(text, &line); err != nil {
			return unreadable(err)
		} else if line.Name != "" {
			return &Error{Name: line.Name, Detail: line.Detail, Retryable: line.Retryable}
		}
		batch = append(batch, text)
		if line.Cursor != "" {
			if !yield(batch, line.Cursor) {
				return nil
			}
			batch = nil
		}
	}
}
