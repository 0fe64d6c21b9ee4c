package client

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/settings"
	"ringkv/hashring/poll"
)

// heartbeat is how often Watch has the gateway send a batch, even an empty one.
const heartbeat = 10 * time.Second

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
	cursor, reported := "", ""
	for wait := minBackoff; ; wait = min(2*wait, maxBackoff) {
		err := c.readBatches(ctx, name, cursor, func(batch []WatchLine) error {
			if reported != "" {
				output.Hint("reconnected")
			}
			cursor, reported, wait = batch[len(batch)-1].Cursor, "", minBackoff
			return do(batch)
		})
		f, failed := errors.AsType[*Failure](err)
		if failed && f.Answer.Error == "forbidden" && c.reloadToken() {
			f.Transient, f.Detail = true, api.HTTPTokenFileEnvName+" has a new token"
		} else if failed && f.Status == http.StatusBadRequest && strings.Contains(f.Detail, refusalOfKeys) {
			return errors.New("the gateway is too old to watch one key: upgrade it, or name a folder with its slash, " +
				"as in ringkv watch app/")
		}
		// A proxy answers with 502 to 504 while its gateway restarts.
		if ctx.Err() != nil || !failed ||
			!f.Transient && (f.Status < http.StatusBadGateway || f.Status > http.StatusGatewayTimeout) {
			return err
		}
		if f.Detail != reported {
			reported = f.Detail
			output.Hint("reconnecting: %s", output.Line(reported))
		}
		if poll.Pause(ctx, wait/2+rand.N(wait)); ctx.Err() != nil {
			return err
		}
	}
}

// refusalOfKeys is in the error with which a gateway without capability.StreamOptions answers /watch/KEY?single.
const refusalOfKeys = "the name of a folder ends in a slash"

// reloadToken reads the token's file again, and reports whether it has another token. No request may be under way.
func (c *Client) reloadToken() bool {
	token, err := settings.ClientToken()
	if err != nil || token == "" || token == c.token {
		return false
	}
	c.token = token
	return true
}

// readBatches reads one stream until it fails.
func (c *Client) readBatches(ctx context.Context, name, cursor string, do func([]WatchLine) error) error {
	var batch []WatchLine
	query := url.Values{"cursor": {cursor}, "heartbeat": {heartbeat.String()}}
	if name != "" && !strings.HasSuffix(name, "/") {
		query.Set("single", "")
	}
	r := Request{Path: "/watch/", Key: name, Query: query, idleTimeout: 3 * heartbeat}
	err := c.FetchLines(ctx, r, func(text []byte) error {
		var line struct {
			WatchLine
			Error, Detail string
			Retryable     bool
		}
		if err := Decode(text, &line); err != nil {
			return err
		} else if line.Error != "" {
			return &Failure{Answer: Answer{Error: line.Error, Detail: line.Detail}, Transient: line.Retryable}
		}
		line.JSON = text
		if batch = append(batch, line.WatchLine); line.Cursor == "" {
			return nil
		}
		whole := batch
		batch = nil
		return do(whole)
	})
	if err == nil { // a gateway never ends a stream, but a proxy may
		return Truncated(io.EOF)
	}
	return err
}
