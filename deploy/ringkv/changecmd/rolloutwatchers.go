package changecmd

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/rollouts"
	"ringkv/gateway/formats/changeset"
)

// This file finds the planned keys that somebody watches, and that no machine of the rollout tests.

const lookupsAbreast = 8 // each asks all gateways

// A keyWatcher is a client in the response of /readers.
type keyWatcher struct {
	Client, Key string
	InRollout   bool `json:"in_rollout"`
	Prefix      bool `json:"prefix"`
}

// checkUntested looks for watchers of the keys that no machine reads. It runs after a wave, since a change may make a
// client read further keys. It isn't done if it needs another call, so that the lease is renewed in between.
func (r *rolloutRun) checkUntested(ctx context.Context, isLast bool) (done bool, verdict, _ error) {
	var unread []string
	read, began := r.judge.Read(), time.Now()
	for i, key := range r.keys {
		if wasLast, asked := r.unwatched[key]; !read.Has(i) && (!asked || (isLast && !wasLast)) {
			unread = append(unread, key)
		}
	}
	for keys := range slices.Chunk(unread, lookupsAbreast) {
		if time.Since(began) > pollEvery/2 {
			return false, nil, nil
		}
		var lookups errgroup.Group
		verdicts := make([]error, len(keys))
		for i, key := range keys {
			lookups.Go(func() (err error) { verdicts[i], err = r.checkUnwatched(ctx, key, isLast); return err })
		}
		if err, verdict := lookups.Wait(), cmp.Or(verdicts...); err != nil || verdict != nil {
			return false, verdict, err
		}
		for _, key := range keys {
			r.unwatched[key] = isLast
		}
	}
	return true, nil, nil
}

// checkUnwatched returns a verdict if a key has a watcher outside of the rollout. Until the last wave, the watcher of a
// prefix may be a later machine that lists only names. A watcher of the whole folder doesn't count for a new key, or a
// mirror would keep out all keys that nobody uses yet.
func (r *rolloutRun) checkUnwatched(ctx context.Context, key string, isLast bool) (verdict, _ error) {
	var page struct {
		Readers []keyWatcher
		Silent  []string
	}
	isNew := slices.ContainsFunc(r.step.Changes, func(c changeset.Change) bool { return c.Key == key && c.Version.IsZero() })
	_, err := r.gateway.FetchJSON(ctx, client.Request{Path: "/readers", Query: url.Values{"key": {key}}}, &page)
	for _, w := range page.Readers {
		mayBeMirror := isNew && strings.HasPrefix(r.folder, w.Key)
		if !w.InRollout && ((isLast && !mayBeMirror) || !w.Prefix) {
			return fmt.Errorf("no machine of %s reads %s, so the client at %s would get it untested. Roll that key out "+
				"when the client's machine takes part, or apply it without -rollout", output.Printable(r.plan.Service),
				output.Printable(key),
				output.Printable(w.Client)), nil
		}
	}
	if isLast && len(page.Silent) > 0 {
		r.warnOfGateways.Do(func() {
			r.Hint("no machine reads %s, and some gateways don't say who else does: %s", output.Printable(key),
				rollouts.FirstFew(page.Silent))
		})
	}
	return nil, err
}
