package client

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/output"
	library "ringkv/gateway/client"
)

// A WatchLine is a line of /watch/: a reset, a value, a deletion, or the end of a batch.
type WatchLine struct {
	JSON []byte `json:"-"` // the line as it came, which alone has the value

	Reset, Delete bool
	Key           string
	KeyBase64     []byte `json:"key_base64"`

	Cursor   string    // set only at the end of a batch, like what follows
	Keys     int       // the number of keys that the client has now
	Time     time.Time // when the batch's read began
	Filtered bool      // the token can't read all keys
}

// Watch calls do with each whole batch of changes of a folder or a key, including its end line. After a transient
// failure it says so on standard error, and resumes behind the last batch. It returns when ctx ends, do
// fails, or the failure is permanent.
func (c *Client) Watch(ctx context.Context, name string, do func(batch []WatchLine) error) error {
	reported := ""
	shouldRetry := func(f *Failure) bool {
		if f.Name == "forbidden" && c.ReloadToken() {
			f.Transient, f.Detail = true, api.HTTPTokenFileEnvName+" has a new token"
		}
		// A proxy answers with 502 to 504 while its gateway restarts.
		retry := f.Transient || (f.Status >= http.StatusBadGateway && f.Status <= http.StatusGatewayTimeout)
		if retry && f.Detail != reported {
			reported = f.Detail
			c.Console.Hint("reconnecting: %s", output.Line(reported))
		}
		return retry
	}
	return c.withLibrary(ctx, Request{Path: "/watch/", Key: name}, shouldRetry, func(l *library.Client) error {
		return l.Stream(ctx, name, func(lines []json.RawMessage) error {
			if reported != "" {
				c.Console.Inform("reconnected")
				reported = ""
			}
			batch := make([]WatchLine, len(lines))
			for i, line := range lines {
				batch[i].JSON = line
				if err := Decode(line, &batch[i]); err != nil {
					return err
				}
			}
			return do(batch)
		})
	})
}

// ReloadToken reads the token's file again, and reports whether it has another token. No request may be under way.
func (c *Client) ReloadToken() bool {
	token, err := c.readToken()
	if err != nil || token == "" || token == c.token {
		return false
	}
	c.token = token
	return true
}
