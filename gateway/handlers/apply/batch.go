package apply

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file serves ?batch. The keys share a request and the messages to the nodes, but each has its own condition and
// ballot, and stores what a request of its own would. A batch handles only the common case. It leaves conflicts, locks
// and errors to a request for the single key, which explains them.

const (
	// maxBatchBytes bounds the new keys and values of a batch to one message for each node.
	maxBatchBytes = record.LargeValue
	// batchReads is how many keys are read at a time if a batch leaves their checks to single reads.
	batchReads = 16
)

var (
	errTooManyForBatch = httpapi.ValueTooLarge.WithDetail(fmt.Sprintf("a batch has at most %d keys: send fewer",
		changeset.MaxBatchKeys))
	errBatchOfWholeFolder = httpapi.BadRequest.WithDetail("?" + changeset.NoOtherKeys + " needs an atomic change: leave " +
		"it out, or ?" + changeset.Batch)
)

// IsBatch reports whether a request has ?batch, and returns an error if its value is invalid.
func IsBatch(r *http.Request) (isBatch bool, err error) {
	err = httpapi.ParseFlag(r.URL.Query(), changeset.Batch, &isBatch)
	return isBatch, err
}

func batchTooLarge(most int64, have string) error {
	return httpapi.ValueTooLarge.WithDetail(fmt.Sprintf("the new keys and values of a batch may have %d bytes together, "+
		"and these have %s: send fewer", most, have))
}

// runBatch carries out authorized changes independently of each other. records are those of Route.Records.
func (s *Server) runBatch(ctx context.Context, client authz.Client, keys authz.Set, route Route,
	changes []changeset.Change, records []record.Record) []changeset.KeyResult {
	results := make([]changeset.KeyResult, len(changes))
	var writes, checks []int // indexes in changes
	now := s.router.Now().Unix()
	for i, c := range changes {
		results[i].Key = c.Key
		next := records[i]
		hasExpired := next.Expires != 0 && next.Expires <= now
		deletesNothing := next.Deleted && c.Version.IsZero()
		switch {
		case c.Check:
			checks = append(checks, i)
		case !hasExpired && !deletesNothing:
			writes = append(writes, i)
		}
	}
	written := make([]authz.Key, len(writes))
	for n, i := range writes {
		written[n] = keys[changes[i].Key]
	}
	isChanged := make([]bool, len(writes))
	batch := authz.Batch{
		HeadOnly: func(n int) bool { return records[writes[n]].Deleted },
		Decide: func(n int, held record.Record) *record.Record {
			next := nextInBatch(route, changes[writes[n]], records[writes[n]], held)
			isChanged[n] = next != nil
			return next
		},
	}
	for n, outcome := range s.store.ChangeBatch(ctx, written, batch) {
		switch result := &results[writes[n]]; {
		case !isChanged[n]:
		case outcome.Err == nil:
			result.Done, result.Version = true, outcome.Version
		case !errors.Is(outcome.Err, authz.ErrNotBatched):
			result.Unknown = httpapi.ProblemOf(outcome.Err).Unknown
		}
	}
	s.runChecks(ctx, client, keys, changes, checks, results)
	return results
}

// runChecks sets the results of the changes with some indexes, which only check their keys.
func (s *Server) runChecks(ctx context.Context, client authz.Client, keys authz.Set, changes []changeset.Change,
	checks []int, results []changeset.KeyResult) {
	checked := make([]authz.Key, len(checks))
	for n, i := range checks {
		checked[n] = keys[changes[i].Key]
	}
	var reads errgroup.Group
	reads.SetLimit(batchReads)
	for n, head := range s.store.ReadHeads(ctx, checked) {
		c, result := changes[checks[n]], &results[checks[n]]
		if head != nil {
			result.Done = hasVersion(*head, c.Version)
			continue
		}
		reads.Go(func() error {
			result.Done = s.passesCheck(ctx, client, keys, c)
			return nil
		})
	}
	_ = reads.Wait() // none returns an error
}

// nextInBatch returns the record that a change stores in place of held. It returns nil if the key hasn't the expected
// version, or has the new value already.
func nextInBatch(route Route, c changeset.Change, next, held record.Record) *record.Record {
	if !hasVersion(held, c.Version) {
		return nil
	}
	if !held.Exists() || next.Deleted {
		return &next
	}
	if route.KeepsMetadata && c.Type == nil {
		next.Type = held.Type
	}
	if route.KeepsMetadata && c.Flags == nil {
		next.Flags = held.Flags
	}
	if held.SameValue(next) {
		return nil
	}
	return &next
}

// hasVersion reports whether clients know held by a version. The zero version stands for no value.
func hasVersion(held record.Record, v record.Version) bool {
	if held.Exists() {
		return held.Known() == v
	}
	return v.IsZero()
}

// passesCheck reports whether a key can be read, and has the version that c expects. Each key is read alone, since a
// snapshot of several keys would hold off the writers of a busy one.
func (s *Server) passesCheck(ctx context.Context, client authz.Client, keys authz.Set, c changeset.Change) bool {
	held, err := s.withChecked(ctx, client, keys, nil, kv.ReadSet{Keys: []string{c.Key}})
	return err == nil && hasVersion(held[c.Key], c.Version)
}
