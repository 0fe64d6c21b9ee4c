package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// A OneStep is a request to /apply/ or /undo/ that changes several keys in one step.
type OneStep struct {
	Path    string
	Query   url.Values
	Header  http.Header
	Changes []changeset.Change
	InDoubt bool // an earlier request may have made these changes, as if its response was lost
}

func (s OneStep) request() Request {
	query := url.Values{}
	maps.Copy(query, s.Query)
	r := Request{Method: http.MethodPost, Path: s.Path, Query: query, Body: changeset.Encode(s.Changes), Header: s.Header}
	return withHeader(r, "Content-Type", "application/json")
}

// DryRun returns the error with which the gateway would refuse a step, whatever the keys hold. maxBytes is
// its limit on the new keys and values.
func (c *Client) DryRun(ctx context.Context, s OneStep) (maxBytes int64, err error) {
	r, result := s.request(), changeset.Result{}
	r.Query.Set("dry-run", "")
	err = c.Call(ctx, r, &result)
	return result.MaxBytes, explainRefusal(err)
}

// Send sends a step once, and returns the version of its writes. The *Failure of a 412 lists the conflicts.
func (c *Client) Send(ctx context.Context, s OneStep) (record.Version, error) {
	var result changeset.Result
	_, err := c.FetchJSON(ctx, s.request(), &result)
	return result.Version, explainRefusal(err)
}

// Check sends a step that has only checks, and returns the keys that fail them. It makes its first attempt even if ctx
// has ended.
func (c *Client) Check(ctx context.Context, s OneStep) ([]changeset.Conflict, error) {
	_, err := c.RetryWrite(ctx, s.request(), new(changeset.Result))
	if conflicts := Conflicts(err); len(conflicts) > 0 {
		return conflicts, nil
	}
	return nil, explainRefusal(err)
}

// An Outcome is how a OneStep has ended.
type Outcome struct {
	// Conflicts are the keys that lack their expected version. If there are any, nothing was changed.
	Conflicts []changeset.Conflict
	// Version is that of the writes. It is zero if the keys needed none, or if a lost response has hidden it.
	Version record.Version
}

// Commit carries out a step. After an error other than ErrUnknown, it has changed nothing.
//
// After a lost response it sends the request again, which its conditions make harmless. The gateway's
// list of conflicts then tells whether the first one has taken effect.
func (c *Client) Commit(ctx context.Context, s OneStep) (Outcome, error) {
	if ctx.Err() != nil {
		return Outcome{}, context.Cause(ctx)
	}
	return c.Complete(ctx, s)
}

// Complete is Commit for a step that finishes earlier writes. It makes its first attempt even if ctx has ended.
func (c *Client) Complete(ctx context.Context, s OneStep) (Outcome, error) {
	var result changeset.Result
	uncertain, err := c.RetryWrite(ctx, s.request(), &result)
	uncertain = uncertain || s.InDoubt
	conflicts := Conflicts(err)
	switch version, done := s.isDone(conflicts); {
	case err == nil:
		return Outcome{Version: result.Version}, nil
	case done && uncertain:
		return Outcome{Version: version}, nil
	case done && !slices.ContainsFunc(conflicts, func(c changeset.Conflict) bool { return !c.Same }):
		return Outcome{}, nil // somebody else has made the same changes
	case len(conflicts) > 0 && (!uncertain || s.hasUntouchedKey(conflicts)):
		return Outcome{Conflicts: conflicts}, nil
	case len(conflicts) > 0:
		return Outcome{}, fmt.Errorf("%w. A response was lost, and somebody has changed keys meanwhile", ErrUnknown)
	case uncertain:
		return Outcome{}, fmt.Errorf("%w. The cause: %v", ErrUnknown, explainRefusal(err))
	}
	return Outcome{}, explainRefusal(err)
}

// isDone reports whether the conflicts show that each key to be written already holds what the step stores.
// version is the one at which they all came to, or zero if they differ in that.
func (s OneStep) isDone(conflicts []changeset.Conflict) (version record.Version, done bool) {
	versions, same := map[record.Version]bool{}, 0
	for _, c := range conflicts {
		if c.Same {
			version = cmp.Or(c.Version, c.Deleted)
			versions[version], same = true, same+1
		}
	}
	if len(versions) > 1 {
		version = record.Version{}
	}
	writes := slices.DeleteFunc(slices.Clone(s.Changes), func(c changeset.Change) bool { return c.Check })
	return version, same > 0 && same == len(writes)
}

// hasUntouchedKey reports whether a key still has the version that the step would have replaced. A key
// without a value proves nothing: it may have been created and deleted.
func (s OneStep) hasUntouchedKey(conflicts []changeset.Conflict) bool {
	changed := make(map[string]bool, len(conflicts))
	for _, c := range conflicts {
		changed[c.Key] = true
	}
	return slices.ContainsFunc(s.Changes, func(c changeset.Change) bool {
		return !changed[c.Key] && !c.Check && !c.Version.IsZero()
	})
}

// explainRefusal puts the key that a Failure is about before its message.
func explainRefusal(err error) error {
	if f := FailureOf(err); f.Key != "" {
		return fmt.Errorf("%s: %w", output.Printable(f.Key), err)
	}
	return err
}
