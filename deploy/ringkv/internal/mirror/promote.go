package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/checkpoint"
)

// A busy mirror may take a step between Promote's read and its write, and always does if it is much nearer to the gateway.
// Promote gives up when it has tried both that often and that long.
const (
	minPromoteAttempts = 10
	promoteTimeout     = 15 * time.Second
)

// Promote ends the mirror of a checkpoint, and returns the last checkpoint that the mirror has stored. It needs no source.
func Promote(ctx context.Context, target *client.Client, c checkpoint.Checkpoint) (checkpoint.Checkpoint, error) {
	began := time.Now()
	for attempts := 0; ; attempts++ {
		if err := checkFormat(c); err != nil || c.Promoted {
			return c, err
		}
		if attempts >= minPromoteAttempts && time.Since(began) > promoteTimeout {
			return c, errors.New("its mirror copies new writes without a pause, so it is not promoted. Stop the source's " +
				"writers or the ringkv mirror process, and try again")
		}
		promoted := c
		promoted.Promoted = true
		// If a response is lost, the retry ends in a conflict, and the next read shows the outcome.
		err := target.Retry(ctx, func() (bool, error) {
			_, err := store(ctx, target, promoted, nil, nil)
			return false, err
		})
		if len(client.Conflicts(err)) == 0 {
			return promoted, err
		}
		list, err := ListWithRetry(ctx, target)
		if err != nil {
			return c, err
		}
		i := slices.IndexFunc(list.Mirrors, func(now checkpoint.Checkpoint) bool { return now.Folder == c.Folder })
		if i < 0 {
			return c, errors.New("its checkpoint is gone, or the token may no longer read it")
		}
		c = list.Mirrors[i]
	}
}

// ListWithRetry is List with retries after transient failures.
func ListWithRetry(ctx context.Context, gateway *client.Client) (list checkpoint.List, err error) {
	err = gateway.Call(ctx, client.Request{Path: "/mirrors"}, &list)
	return list, err
}

// Enclosing returns a mirror of an outer folder that still writes to a folder.
func Enclosing(list checkpoint.List, folder string) (outer checkpoint.Checkpoint, found bool) {
	for _, c := range list.Mirrors {
		if !c.Promoted && c.Folder != folder && c.Covers(folder) {
			return c, true
		}
	}
	return outer, false
}
