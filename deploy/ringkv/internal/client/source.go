package client

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/output"
	library "ringkv/gateway/client"
)

// This file has the client of a mirror's source, which is another cluster than that of -gateway.

// NewSource returns a client of the gateway at address, the value of -from. It reads only variables such as
// RINGKV_FROM_TOKEN, so it never has the token, the password or the client certificate of the other cluster.
func NewSource(console *output.Console, address string) (*Client, error) {
	l, err := library.FromRenamedEnv(func(name string) string {
		if name == sourceNames.addressFlag {
			return address
		}
		return os.Getenv(name)
	}, sourceNames.of)
	if err != nil {
		return nil, err
	}
	return wrap(console, l, sourceNames, l.Token, sourceToken)
}

func sourceToken() (string, error) {
	l, err := library.FromEnv(func(name string) string {
		if name != api.HTTPTokenEnvName && name != api.HTTPTokenFileEnvName {
			return ""
		}
		return os.Getenv(sourceNames.of(name))
	})
	if err != nil {
		return "", err
	}
	return l.Token, nil
}

// FollowLines is FetchLines for a stream with heartbeats, and always returns an error. It gives up if the gateway sends
// nothing for maxSilence. The time that do takes doesn't count.
func (c *Client) FollowLines(ctx context.Context, r Request, maxSilence time.Duration, do func(line []byte) error) error {
	defer c.HTTP.CloseIdleConnections() // they have probably died with the stream
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	resp, err := c.Fetch(ctx, r)
	if err != nil {
		return err
	}
	silence := time.AfterFunc(maxSilence, func() { cancel(Truncated(fmt.Errorf("nothing has arrived for %v", maxSilence))) })
	defer silence.Stop()
	resp.Body = timedBody{resp.Body, silence, maxSilence}
	err = EachLine(resp, do)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err == nil: // a proxy has ended the stream
		return Truncated(io.ErrUnexpectedEOF)
	}
	return err
}

// A timedBody runs a timer during each read.
type timedBody struct {
	io.ReadCloser
	timer   *time.Timer
	timeout time.Duration
}

func (b timedBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}
