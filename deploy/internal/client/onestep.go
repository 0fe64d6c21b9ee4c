package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
)

// A OneStep is a request to /apply/ or /undo/ that changes several keys in one step.
type OneStep struct {
	Path    string
	Query   url.Values
	Changes []changeset.Change
}

// ErrUnknown says that a OneStep may have taken effect, or may yet.
var ErrUnknown = errors.New("the outcome is unknown")

func (s OneStep) request() Request {
	query := url.Values{}
	maps.Copy(query, s.Query)
	return Request{Method: http.MethodPost, Path: s.Path, Query: query, Body: changeset.Encode(s.Changes),
		Header: http.Header{"Content-Type": {"application/json"}}}
}

// DryRun returns the error with which the gateway would refuse a step, whatever the keys hold. maxBytes is
// its limit on the new keys and values.
func (c *Client) DryRun(ctx context.Context, s OneStep) (maxBytes int64, err error) {
	r, result := s.request(), changeset.Result{}
	r.Query.Set("dry-run", "")
	err = c.Call(ctx, r, &result)
	return result.MaxBytes, namingKey(err)
}

// Commit carries out a step. If keys lack their expected version, it returns them and has changed nothing.
// So has any error other than ErrUnknown.
//
// After a lost response it sends the request again, which its conditions make harmless. The gateway's
// list of conflicts then tells whether the first one has taken effect.
func (c *Client) Commit(ctx context.Context, s OneStep) ([]changeset.Conflict, error) {
	r, uncertain := s.request(), false
	err := c.Retry(ctx, func() (bool, error) {
		if ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		_, err := c.FetchJSON(context.WithoutCancel(ctx), r, new(changeset.Result))
		f, failed := errors.AsType[*Failure](err)
		uncertain = uncertain || !failed || !f.NoEffect
		return false, err
	})
	var conflicts []changeset.Conflict
	if f, ok := errors.AsType[*Failure](err); ok {
		conflicts = f.Changed
	}
	differs := func(c changeset.Conflict) bool { return !c.Same }
	switch {
	case err == nil, len(conflicts) == len(s.Changes) && !slices.ContainsFunc(conflicts, differs):
		return nil, nil
	case len(conflicts) > 0 && (!uncertain || s.hasUntouchedKey(conflicts)):
		return conflicts, nil
	case len(conflicts) > 0:
		return nil, fmt.Errorf("%w. A response was lost, and somebody has changed keys meanwhile", ErrUnknown)
	case uncertain:
		return nil, fmt.Errorf("%w. The cause: %v", ErrUnknown, namingKey(err))
	}
	return nil, namingKey(err)
}

// hasUntouchedKey reports whether a key still has the version that the step would have replaced. A key
// without a value proves nothing: it may have been created and deleted.
func (s OneStep) hasUntouchedKey(conflicts []changeset.Conflict) bool {
	changed := make(map[string]bool, len(conflicts))
	for _, c := range conflicts {
		changed[c.Key] = true
	}
	return slices.ContainsFunc(s.Changes, func(c changeset.Change) bool {
		return !changed[c.Key] && !c.Version.IsZero()
	})
}

// namingKey puts the key that a Failure is about before its message.
func namingKey(err error) error {
	if f, ok := errors.AsType[*Failure](err); ok && f.Key != "" {
		return fmt.Errorf("%s: %w", output.Printable(f.Key), err)
	}
	return err
}
