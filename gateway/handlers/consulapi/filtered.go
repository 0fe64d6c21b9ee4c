package consulapi

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net/http"
	"regexp"

	"ringkv/gateway/httpapi"
)

// This file keeps a client without a token from learning that ACLs have filtered a response, which would confirm each
// guess at a hidden name. Consul does that itself, but not for the anonymous token, which it gets in place of none.

func lacksToken(r *http.Request) bool {
	token := httpapi.TokenOf(r)
	return token == "" || token == anonymousToken
}

// MaskFiltered removes FilteredHeader from the response to r if the client has no token.
func MaskFiltered(r *http.Request, response http.Header) {
	if lacksToken(r) {
		response.Del(FilteredHeader)
	}
}

// MaskFilteredTxn is MaskFiltered for the member ResultsFilteredByACLs, which ends the response to a reading transaction.
func MaskFilteredTxn(r *http.Request, resp *http.Response) {
	if lacksToken(r) {
		resp.Header.Del("Content-Length")
		resp.Body = &maskedTxn{Closer: resp.Body, body: bufio.NewReaderSize(resp.Body, 2*txnTail)}
	}
}

// txnTail is more bytes than the members behind a transaction's results take.
const txnTail = 4 << 10

var filteredMember = regexp.MustCompile(`("ResultsFilteredByACLs": ?)true`)

// A maskedTxn streams a response, and holds back enough of it to edit its tail.
type maskedTxn struct {
	io.Closer
	body *bufio.Reader
	tail io.Reader // nil until body has ended
}

// Read implements io.Reader.
func (m *maskedTxn) Read(p []byte) (int, error) {
	if m.tail == nil {
		ahead, err := m.body.Peek(2 * txnTail)
		if err == nil {
			return m.body.Read(p[:min(len(p), txnTail)])
		}
		if !errors.Is(err, io.EOF) {
			return 0, err
		}
		m.tail = bytes.NewReader(filteredMember.ReplaceAll(ahead, []byte("${1}false")))
	}
	return m.tail.Read(p)
}
