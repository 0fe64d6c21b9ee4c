package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/record"
)

// This file has what undo and apply share once their plan is confirmed.

// commit changes the keys of a plan in one step, and prints the outcome as an undo key by key does. again
// is the advice for a plan that is out of date.
func (c call) commit(ctx context.Context, step client.OneStep, again string) error {
	conflicts, err := c.gateway.Commit(ctx, step)
	if errors.Is(err, client.ErrUnknown) {
		return fmt.Errorf("%w. Look at ringkv log, or %s", err, again)
	} else if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	var text strings.Builder
	done := len(step.Changes)
	for _, conflict := range conflicts {
		done = 0
		text.WriteString(staysLine(conflict.Key, changedBySomebody(conflict.Version)))
	}
	_, err = fmt.Fprintf(c.out, "%s%d of %s changed\n", &text, done, count(len(step.Changes), "key"))
	if len(conflicts) > 0 {
		return fmt.Errorf("nothing was changed, since somebody has changed %s after the plan. ringkv log "+
			"shows who: if that may be overwritten, %s", count(len(conflicts), "key"), again)
	}
	return err
}

func staysLine(key, why string) string { return output.Printable(key) + " stays: " + why + "\n" }

// changedBySomebody describes a key's present version, which is zero if it has no value.
func changedBySomebody(now record.Version) string {
	if now.IsZero() {
		return "somebody deleted it"
	}
	return "somebody changed it at " + shortTime(now.Time())
}
