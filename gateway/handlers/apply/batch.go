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
	// maxBatchBytes is the coordinator's limit on the new keys and values of a batch.
	maxBatchBytes = record.LargeValue
	// batchReads is how many keys of a batch are checked at a time.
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
	var writes []authz.BatchWrite
	var resultOfWrite []*changeset.KeyResult
	var checks errgroup.Group
	checks.SetLimit(batchReads)
	now := s.router.Now().Unix()
	for i, c := range changes {
		results[i].Key = c.Key
		next := records[i]
		hasExpired := next.Expires != 0 && next.Expires <= now
		deletesNothing := next.Deleted && c.Version.IsZero()
		switch {
		case c.Check:
			checks.Go(func() error {
				results[i].Done = s.passesCheck(ctx, client, keys, c)
				return nil
			})
		case !hasExpired && !deletesNothing:
			keeps := route.KeepsMetadata && !next.Deleted
			writes = append(writes, authz.BatchWrite{Record: next, Expected: c.Version,
				KeepsType: keeps && c.Type == nil, KeepsFlags: keeps && c.Flags == nil})
			resultOfWrite = append(resultOfWrite, &results[i])
		}
	}
	for i, written := range s.store.WriteBatch(ctx, keys, writes) {
		switch result := resultOfWrite[i]; {
		case written.Err == nil:
			result.Done, result.Version = true, written.Version
		case !errors.Is(written.Err, authz.ErrNotBatched):
			result.Unknown = httpapi.ProblemOf(written.Err).Unknown
		}
	}
	_ = checks.Wait() // none returns an error
	return results
}

// passesCheck reports whether a key can be read, and has the version that c expects. Each key is read alone, since a
// snapshot of several keys would hold off the writers of a busy one.
func (s *Server) passesCheck(ctx context.Context, client authz.Client, keys authz.Set, c changeset.Change) bool {
	held, err := s.withChecked(ctx, client, keys, nil, kv.ReadSet{Keys: []string{c.Key}})
	if err != nil {
		return false
	}
	if now := held[c.Key]; now.Exists() {
		return now.Known() == c.Version
	}
	return c.Version.IsZero()
}
