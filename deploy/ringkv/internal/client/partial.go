package client

import (
	"net/http"
	"time"
)

// notePartial remembers where a log begins, if the gateway says that it may begin too late.
func (c *Client) notePartial(resp *http.Response) {
	since, err := time.Parse(time.RFC3339, resp.Header.Get("Ringkv-Since"))
	switch {
	case err != nil:
	case resp.Header.Get("Ringkv-Partial") != "":
		c.partial.Store(&since)
	default:
		c.partial.Store(nil)
	}
}

// PartialSince returns where the last log began, if a node that is slow, down or catching up may have earlier changes.
// Otherwise isPartial is false.
func (c *Client) PartialSince() (since time.Time, isPartial bool) {
	if since := c.partial.Load(); since != nil {
		return *since, true
	}
	return time.Time{}, false
}
