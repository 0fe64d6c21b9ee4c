package client

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// An Author is the client that made a change, as the member "by" of a log has it. It is zero if that is unknown.
type Author struct {
	Client      string `json:"client,omitempty"`
	Gateway     string `json:"gateway,omitempty"`
	Accessor    string `json:"accessor,omitempty"`
	Description string `json:"description,omitempty"`
	// Reason is the member of that name beside "by". Only plans set it.
	Reason string `json:"reason,omitempty"`
}

// WithReason returns the author of a change that has that reason.
func (a Author) WithReason(text string) Author {
	a.Reason = text
	return a
}

// String returns the column BY, which is short and safe to print.
func (a Author) String() string {
	const most = 40 // characters of a part; an accessor and an IPv6 address fit
	part := func(text string) string {
		if runes := []rune(text); len(runes) > most {
			text = string(runes[:most-1]) + "…"
		}
		return output.Printable(text)
	}
	switch token := cmp.Or(a.Description, a.Accessor); {
	case a.Client == "":
		return "-"
	case token != "":
		return part(token) + ", " + part(a.Client)
	}
	return part(a.Client)
}

// EachAuthor calls do with the version and the author of the present value of a key, or of each key in a folder. It
// reads a log that begins at the last response, so its cost doesn't depend on older history. It makes one attempt, and
// prints none of the gateway's warnings.
func (c *Client) EachAuthor(ctx context.Context, name string, do func(record.Version, Author) error) error {
	since := c.LastResponseTime()
	resp, err := c.do(ctx, Request{Path: "/log/", Key: name,
		Query: url.Values{"since": {record.At(since).String()}, "or-founding": {""}, "first-and-last": {""}}})
	if err != nil {
		return err
	} else if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return fmt.Errorf("read the log of %s: status %d", output.Printable(name), resp.StatusCode)
	}
	type logLine struct {
		Version record.Version
		By      Author
		Reason  string
	}
	return EachLine(resp, Decoding(func(line logLine) error { return do(line.Version, line.By.WithReason(line.Reason)) }))
}

// LastResponseTime returns the time of the last response by the gateway's clock, since this machine's may be wrong. It
// is rounded down to a second.
func (c *Client) LastResponseTime() time.Time {
	if date := c.lastDate.Load(); date != nil {
		if t, err := http.ParseTime(*date); err == nil {
			return t
		}
	}
	return time.Now()
}
