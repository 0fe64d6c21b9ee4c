package client

import (
	"net/http"
	"time"
)

// A logStart is where a log begins.
type logStart struct {
	since     time.Time
	isPartial bool
}

// noteLogStart remembers where a log begins, if the response is one.
func (c *Client) noteLogStart(resp *http.Response) {
	if since, err := time.Parse(time.RFC3339, resp.Header.Get("Ringkv-Since")); err == nil {
		c.logStart.Store(&logStart{since, resp.Header.Get("Ringkv-Partial") != ""})
	}
}

// LogStart returns where the last log began, or zero if there was none. isPartial says that a node that is slow, down or
// catching up may have earlier changes.
func (c *Client) LogStart() (since time.Time, isPartial bool) {
	if start := c.logStart.Load(); start != nil {
		return start.since, start.isPartial
	}
	return time.Time{}, false
}
