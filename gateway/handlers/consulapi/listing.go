package consulapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// A Listing decodes the response to a list in Consul's API as it arrives, one element at a time.
type Listing struct {
	Header  http.Header
	body    io.ReadCloser
	decoder *json.Decoder // nil if no elements are left
	begun   bool          // the opening bracket has been read
}

// NewListing returns the Listing of a response. With any status but 200, it is empty.
func NewListing(status int, header http.Header, body io.ReadCloser) *Listing {
	l := &Listing{Header: header, body: body}
	if status == http.StatusOK {
		l.decoder = json.NewDecoder(body)
	}
	return l
}

// Index returns the X-Consul-Index of the list.
func (l *Listing) Index() uint64 {
	index, _ := strconv.ParseUint(l.Header.Get(IndexHeader), 10, 64)
	return index
}

// IsFiltered reports whether the list lacks keys that the client's token may not read.
func (l *Listing) IsFiltered() bool { return strings.EqualFold(l.Header.Get(FilteredHeader), "true") }

// Next decodes the next element, as json.Unmarshal does. It returns false without an error only after a complete list.
func (l *Listing) Next(into any) (bool, error) {
	if l.decoder == nil {
		return false, nil
	}
	if !l.begun {
		l.begun = true
		if err := l.expect('['); err != nil {
			return false, err
		}
	}
	if l.decoder.More() {
		err := listError(l.decoder.Decode(into))
		return err == nil, err
	}
	err := l.expect(']')
	l.decoder = nil
	_, _ = io.CopyN(io.Discard, l.body, 16) // reading to the end frees the connection for the next request
	return false, err
}

func (l *Listing) expect(delimiter json.Delim) error {
	token, err := l.decoder.Token()
	if err == nil && token != delimiter {
		err = fmt.Errorf("want %v", delimiter)
	}
	return listError(err)
}

// A HandlerError is returned by the body of a Listing that ringkv's own handler produces, if the handler fails half-way.
// Next returns Cause as it is, rather than blaming Consul.
type HandlerError struct{ Cause error }

func (e HandlerError) Error() string { return e.Cause.Error() }

func listError(err error) error {
	if failed, ok := errors.AsType[HandlerError](err); ok {
		return failed.Cause
	}
	return Unreadable(err)
}

// Close closes the body of the response. The body was only read, so an error can't mean that data is lost.
func (l *Listing) Close() { _ = l.body.Close() }
