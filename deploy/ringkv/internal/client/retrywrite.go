package client

import (
	"context"
	"errors"
	"fmt"
)

// ErrUnknown says that a write may have taken effect, or may yet.
var ErrUnknown = errors.New("the outcome is unknown")

// Unknown returns ErrUnknown with its cause.
func Unknown(cause error) error { return fmt.Errorf("%w. The cause: %w", ErrUnknown, cause) }

// RetryWrite is Call for a write whose condition makes it safe to repeat. The end of ctx stops the retries, but doesn't
// cut off an attempt.
//
// uncertain reports whether an attempt that has failed may have taken effect all the same.
func (c *Client) RetryWrite(ctx context.Context, r Request, into any) (uncertain bool, err error) {
	err = c.Retry(ctx, func() (bool, error) {
		_, err := c.FetchJSON(context.WithoutCancel(ctx), r, into)
		if err != nil && !FailureOf(err).NoEffect {
			uncertain = true
		}
		return false, err
	})
	return uncertain, err
}
