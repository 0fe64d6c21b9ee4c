//go:build linux

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
	"net/http"
	"slices"
	"strconv"
)

// A stream is a client of /watch/. After an error, it resumes with its cursor.
type stream struct {
	client *client
	path   string         // with a query
	lines  *bufio.Scanner // nil while it isn't connected
	cursor string
}

// streamed returns a folder whose clients read a stream.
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

// readBatch reads a batch up to its end line. A batch that is cut off is an error.
func (s *stream) readBatch() (highest uint64, err error) {
	for s.lines.Scan() && bytes.HasSuffix(s.lines.Bytes(), []byte("}")) {
		switch line := s.lines.Bytes(); {
		case bytes.HasPrefix(line, []byte(`{"key":`)):
			flags, _ := strconv.ParseUint(field(line, `flags":`), 10, 64) // a line without flags means 0
			highest = max(highest, flags)
		case bytes.HasPrefix(line, []byte(`{"reset":`)): // the client keeps no copy that it could clear
		case bytes.HasPrefix(line, []byte(`{"cursor":`)):
			s.cursor = field(line, `cursor":"`)
			return highest, nil
		default:
			return 0, statusFailure(http.StatusOK, line)
		}
	}
	return 0, &failure{cause: "connection", detail: cmp.Or(s.lines.Err(), io.ErrUnexpectedEOF).Error()}
}

// field returns the JSON value that follows a text. The benchmark's keys and values need no escapes.
func field(line []byte, after string) string {
	_, rest, _ := bytes.Cut(line, []byte(after))
	return string(rest[:max(0, bytes.IndexAny(rest, `",}`))])
}
