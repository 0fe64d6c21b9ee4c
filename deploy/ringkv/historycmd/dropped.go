package historycmd

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/linediff"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
)

// skipDropped returns the step for a key that can't go back, since a value that undo needs was dropped.
func skipDropped(ch keyspace.Change) *plan.Step {
	return &plan.Step{Key: ch.Is.Key, Skip: true, Action: skipKey,
		Reason: keyspace.DroppedReason, Note: keyspace.DroppedPreview}
}

// previewOrDropped returns the preview of an event's value, or DroppedPreview, or WithheldPreview.
func previewOrDropped(ctx context.Context, d *keyspace.DroppedKeys, gateway *client.Client, e keyspace.Event) (*keyspace.Value, error) {
	if e.Withheld {
		return &keyspace.Value{Text: keyspace.WithheldPreview}, nil
	}
	_, v, _, err := keyspace.Compare(ctx, gateway, keyspace.Event{}, e)
	if d.Note(e.Key, err) {
		return &keyspace.Value{Text: keyspace.DroppedPreview}, nil
	}
	return v, err
}

// diffRow returns the row of diff for a change of which one value was dropped or withheld.
func diffRow(ctx context.Context, d *keyspace.DroppedKeys, gateway *client.Client, ch keyspace.Change) (string, error) {
	was, err := previewOrDropped(ctx, d, gateway, ch.Was)
	if err != nil {
		return "", err
	}
	is, err := previewOrDropped(ctx, d, gateway, ch.Is)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\n", exactTime(ch.Is.Version), output.Printable(ch.Is.Key), was, is), nil
}

// notShown stands in for the changed lines if one of the two values was dropped or withheld.
func notShown(why string) iter.Seq[linediff.Line] {
	return slices.Values([]linediff.Line{linediff.Notef("Not shown: %s", why)})
}
