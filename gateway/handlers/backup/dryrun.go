package backup

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// dryRunOf returns the handler of imports that decide and count as those of s do, and store nothing.
func (s *server) dryRunOf(store Store) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		dry, countsNeed := *s, false
		if err := httpapi.ParseFlag(r.URL.Query(), "need", &countsNeed); err != nil {
			return err
		}
		if countsNeed {
			dry.need = &needCounter{sum: capacity.Need{}, history: capacity.HistoryNeed{}}
		}
		keys := rehearsal{store, dry.need}
		dry.keys = authz.NewStore(authz.Backend{Get: keys, PutIf: keys, Replace: keys})
		return dry.serveImport(w, r)
	}
}

// A rehearsal stands in for the Store in a dry run. It has only the store's reads, so it can't write. Its PutIf and
// Replace check their conditions, and count the room that they would take.
type rehearsal struct {
	Reader
	need *needCounter
}

func (r rehearsal) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (record.Version, error) {
	present, err := r.Get(ctx, rec.Key, coordinator.ReadOptions{})
	if err == nil && !holds(present) {
		err = coordinator.ErrPreconditionFailed
	}
	if err == nil {
		r.need.add(present, rec)
	}
	return record.Version{}, err
}

func (r rehearsal) Replace(ctx context.Context, rec record.Record, keep func(record.Record) bool) (record.Version, error) {
	v, err := r.PutIf(ctx, rec, func(present record.Record) bool { return !keep(present) })
	if errors.Is(err, coordinator.ErrPreconditionFailed) {
		err = nil
	}
	return v, err
}

// A needCounter adds up the room that an import would take. A nil needCounter counts nothing.
type needCounter struct {
	mu      sync.Mutex // guards the rest while writes are under way
	sum     capacity.Need
	history capacity.HistoryNeed // the history that the overwrites would need
}

func (c *needCounter) add(present, next record.Record) {
	if c == nil {
		return
	}
	present.Key, present.Deleted = next.Key, !present.Exists()
	before, after := capacity.Of(present), capacity.Of(next)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sum.Add(next.Key, before, after)
	if !present.Deleted {
		c.history.Add(next.Key, before, after, capacity.Bytes{})
	}
}

// member returns the sums as JSON members of the response.
func (c *needCounter) member() string {
	if c == nil {
		return ""
	}
	sum, _ := json.Marshal(c.sum) // never fails for this type
	if len(c.history) == 0 {
		return `,"need":` + string(sum)
	}
	history, _ := json.Marshal(c.history) // never fails for this type
	return `,"need":` + string(sum) + `,"history_need":` + string(history)
}
