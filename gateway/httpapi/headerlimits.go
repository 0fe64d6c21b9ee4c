package httpapi

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"

	"ringkv/hashring/base/limits"
)

// This file bounds the memory for the head of a request: its path, query and headers. A head has at
// most 16 KiB, but a header or parameter of three bytes takes a hundred once parsed into a map.

const (
	maxHeaders    = 128 // header lines in a request
	maxParameters = 128 // parameters in a query

	// A head of up to smallHead bytes is part of the fixed cost of a connection. A larger one counts
	// against MaxInflight with headCost times its size: once raw, and once decoded.
	smallHead = 4 << 10
	headCost  = 2
)

// A headMeter measures the head of a request while net/http reads it, so that a head with too many
// lines is cut off before it is parsed. It misses what net/http read ahead with the previous
// request, which is at most 4 KiB.
type headMeter struct {
	on atomic.Bool // a head is being read; only the reading goroutine uses the other fields

	size, lines int
	column      int // bytes of the present line so far
}

var errTooManyHeaders = errors.New("too many headers")

// begin is called before a request is read.
func (m *headMeter) begin() {
	m.size, m.lines, m.column = 0, 0, 0
	m.on.Store(true)
}

// tooMany reports whether the head has too many lines. The request line doesn't count.
func (m *headMeter) tooMany() bool { return m.lines > 1+maxHeaders }

// measure counts the bytes that a Read returned, and returns the result that Read should pass on.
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

var errTooManyParameters = BadRequest.WithDetail("a query has at most 128 parameters")

// admitHead refuses a request whose head is too costly, or whose client has too many. Otherwise it returns the memory
// of a large head, which the caller closes, and nil for a small one.
func (r *Router) admitHead(req *http.Request) (*limits.Account, error) {
	// The routes of /kv/ search their query in place. Others decode it into a map.
	if strings.Count(req.URL.RawQuery, "&") >= maxParameters &&
		!strings.HasPrefix(req.URL.Path, kvPrefix) {
		return nil, errTooManyParameters
	}
	c := connOf(req)
	if c == nil {
		return nil, nil
	}
	if err := c.checkShare(); err != nil || c.head.size <= smallHead || r.values == nil {
		return nil, err
	}
	mem := r.values.heads.OpenFor(req.Context())
	return mem, mem.Grow(headCost * c.head.size)
}
