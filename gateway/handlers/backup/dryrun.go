package backup

import (
	"encoding/json"
	"net/http"
	"sync"

	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// serveDryRun serves an import that decides and counts as any other, and stores nothing.
func (s *server) serveDryRun(w http.ResponseWriter, r *http.Request) error {
	dry, countsNeed := *s, false
	if err := httpapi.ParseFlag(r.URL.Query(), "need", &countsNeed); err != nil {
		return err
	}
	if countsNeed {
		dry.need = &needCounter{sum: capacity.Need{}, history: capacity.HistoryNeed{}}
	}
	dry.importer = s.keys.DryRun(dry.need.add)
	return dry.serveImport(w, r)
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
