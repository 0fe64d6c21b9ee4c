package client

import (
	"context"
	"net/http"
	"slices"

	"ringkv/gateway/formats/changeset"
)

// batchRefusals are the statuses with which a gateway or proxy would reject the next batch, too.
var batchRefusals = []int{http.StatusBadRequest, http.StatusForbidden, http.StatusRequestEntityTooLarge,
	http.StatusNotImplemented}

// SendBatch sends the changes of s as independent writes and checks, and returns a result for each, in their order.
// refused reports that further batches are pointless.
//
// It makes one attempt, which the end of ctx doesn't cut off. There is no error, since each key that isn't done needs a
// request of its own, which has the retries and the explanations.
func (c *Client) SendBatch(ctx context.Context, s OneStep) (results []changeset.KeyResult, refused bool) {
	r, response := s.request(), changeset.BatchResult{}
	r.Query.Set(changeset.Batch, "")
	byKey := make(map[string]changeset.KeyResult, len(s.Changes))
	_, err := c.FetchJSON(context.WithoutCancel(ctx), r, &response)
	if err == nil {
		for _, result := range response.Keys {
			byKey[result.Key] = result
		}
	}
	f := FailureOf(err)
	results = make([]changeset.KeyResult, len(s.Changes))
	for i, change := range s.Changes {
		result, found := byKey[change.Key]
		if !found {
			result = changeset.KeyResult{Key: change.Key, Unknown: !f.NoEffect && !change.Check}
		}
		results[i] = result
	}
	// A proxy that drops the parameter turns each batch into a transaction, and those would fill the history.
	wasIgnored := err == nil && len(response.Keys) == 0
	return results, wasIgnored || slices.Contains(batchRefusals, f.Status)
}
