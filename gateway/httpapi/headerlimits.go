package httpapi

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
)

// This file bounds what the head of a request takes in memory: its path, query and headers. It has
// 16 KiB at most, but a header or parameter of three bytes becomes a hundred in a map.

const (
	maxHeaders    = 128 // lines
	maxParameters = 128 // of a query

	// A head up to this size is part of what each connection takes. Larger ones count against
	// MaxInflight, with headCost times their size: as they came, and decoded.
	smallHead = 4 << 10
	headCost  = 2
)

// A headMeter measures the head of a request while net/http reads it, so that it can end a head with
// too many lines before they are parsed. What net/http has read ahead along with the request before
// escapes it, which is 4 KiB at most.
type headMeter struct {
	on atomic.Bool // a head is being read; only the reader uses the rest

	size, lines int
	column      int // bytes of the present line so far
}

var errTooManyHeaders = errors.New("too many headers")

// begin is called before a request is read.
func (m *headMeter) begin() {
	m.size, m.lines, m.column = 0, 0, 0
	m.on.Store(true)
}

// tooMany reports whether the head was ended for its number of lines, of which the first is no
// header.
func (m *headMeter) tooMany() bool { return m.lines > 1+maxHeaders }

// measure counts what a Read has returned, and returns what it should return instead.
func (m *headMeter) measure(b []byte, err error) (int, error) {
	if !m.on.Load() {
		return len(b), err
	}
	if m.tooMany() {
		return 0, errTooManyHeaders
	}
	rest := b
	for ; !m.tooMany(); m.lines++ {
		end := bytes.IndexByte(rest, '\n')
		if end < 0 {
			m.size, m.column = m.size+len(rest), m.column+len(rest)
			return len(b), err
		}
		if m.lines > 0 && m.column+end <= 1 { // an empty line, with its \r
			m.on.Store(false)
			return len(b), err
		}
		m.size, m.column, rest = m.size+end+1, 0, rest[end+1:]
	}
	return len(b) - len(rest), nil // net/http answers only if it has begun to parse
}

var errTooManyParameters = newProblem(BadRequest, "a query has at most 128 parameters")

// admitHead refuses a request whose head is too costly, and returns the room that it takes.
// releaseHead gives that back.
func (r *Router) admitHead(req *http.Request) (room int, err error) {
	// The routes of /kv/ search their query in place. Others decode it into a map.
	if strings.Count(req.URL.RawQuery, "&") >= maxParameters &&
		!strings.HasPrefix(req.URL.Path, kvPrefix) {
		return 0, errTooManyParameters
	}
	c := connOf(req)
	if c == nil || c.head.size <= smallHead || r.values == nil {
		return 0, nil
	}
	// Blocking queries keep their heads for minutes, and must not leave other requests without room.
	room = headCost * c.head.size
	if r.values.heads.Add(int64(room)) > r.values.MaxInflight/2 {
		r.values.limit.Reached()
		err = newProblem(Overloaded, "requests with more than 4 KiB of path and headers hold all the "+
			"memory they may: try again in a moment, or send less")
	} else if err = r.values.Take(room); err == nil {
		return room, nil
	}
	r.values.heads.Add(-int64(room))
	return 0, err
}

func (r *Router) releaseHead(room int) {
	if room > 0 {
		r.values.heads.Add(-int64(room))
		r.values.Give(room)
	}
}
