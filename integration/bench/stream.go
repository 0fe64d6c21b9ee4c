//go:build linux

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
)

// A stream is a client of /watch/. After an error, it resumes with its cursor.
type stream struct {
	client *client
	path   string         // with a query
	lines  *bufio.Scanner // nil while it isn't connected
	cursor string

	mu     sync.Mutex        // guards the fields below, which only next changes
	copy   map[string]uint64 // the flags of each key; nil if the client keeps no copy
	resets int               // batches after the first that began with a reset
}

// streamed returns a folder whose clients read a stream, and keep no copy.
func (l layout) streamed(f int, clients []endpoint) *watched {
	return streamedPath("/watch/"+l.folder(f)+"?", l.key(f, 0), clients)
}

// streamedKey returns a single key whose clients read a stream.
func streamedKey(key string, to endpoint, clients int) *watched {
	return streamedPath("/watch/"+key+"?single", key, slices.Repeat([]endpoint{to}, clients))
}

func streamedPath(path, key string, clients []endpoint) *watched {
	target := &watched{path: path, key: key, clients: clients}
	target.reader = func(c *client) func() (uint64, error) { return (&stream{client: c, path: target.path}).next }
	return target
}

// next reads a batch, and returns the highest flags in it.
func (s *stream) next() (flags uint64, err error) {
	if s.lines == nil {
		err = s.connect()
	}
	if err == nil {
		flags, err = s.readBatch()
	}
	if err != nil {
		s.client.close()
		s.lines = nil
	}
	return flags, err
}

func (s *stream) connect() error {
	response, err := s.client.send("GET", s.path+"&cursor="+s.cursor, "")
	if err != nil {
		return &failure{cause: "connection", detail: err.Error()}
	}
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(response.Body) // the status is a failure with any body
		return statusFailure(response.StatusCode, body)
	}
	s.lines = bufio.NewScanner(response.Body)
	s.lines.Buffer(nil, 1<<20)
	return nil
}

// readBatch applies a batch at its end line, and drops one that is cut off.
func (s *stream) readBatch() (highest uint64, err error) {
	draft, reset := maps.Clone(s.copy), false
	for s.lines.Scan() && bytes.HasSuffix(s.lines.Bytes(), []byte("}")) {
		switch line := s.lines.Bytes(); {
		case bytes.HasPrefix(line, []byte(`{"key":`)):
			highest = max(highest, applyLine(draft, line))
		case bytes.HasPrefix(line, []byte(`{"reset":`)):
			clear(draft)
			reset = true
		case bytes.HasPrefix(line, []byte(`{"cursor":`)):
			s.mu.Lock()
			defer s.mu.Unlock()
			if reset && s.cursor != "" {
				s.resets++
			}
			s.copy, s.cursor = draft, field(line, `cursor":"`)
			return highest, nil
		default:
			return 0, statusFailure(http.StatusOK, line)
		}
	}
	return 0, &failure{cause: "connection", detail: cmp.Or(s.lines.Err(), io.ErrUnexpectedEOF).Error()}
}

// applyLine returns the flags in a key's line of a stream or an export, and updates keys unless that is nil.
func applyLine(keys map[string]uint64, line []byte) (flags uint64) {
	if digits := field(line, `flags":`); digits != "" {
		flags, _ = strconv.ParseUint(digits, 10, 64)
	}
	switch {
	case keys == nil:
	case field(line, `delete":`) == "true":
		delete(keys, field(line, `key":"`))
	default:
		keys[field(line, `key":"`)] = flags
	}
	return flags
}

// field returns the JSON value that follows a text. The benchmark's keys and values need no escapes.
func field(line []byte, after string) string {
	_, rest, _ := bytes.Cut(line, []byte(after))
	return string(rest[:max(0, bytes.IndexAny(rest, `",}`))])
}
