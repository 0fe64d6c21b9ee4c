package nodeclient

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/erasure"
)

// An EraseError is a node's own account of why it can't erase.
type EraseError struct {
	Detail string
	// Temporary says that the node may be able to within seconds.
	Temporary bool
}

// Error implements error.
func (e *EraseError) Error() string { return e.Detail }

// Erase lets node m work on the erasure of a key for some seconds.
func (c *Client) Erase(ctx context.Context, m placement.Member, request *erasure.Request) (report erasure.Report, err error) {
	sent, _ := json.Marshal(request) // never fails for this type
	status, body, err := c.send(ctx, m, http.MethodPost, erasure.NodePath, nil, sent, maxStatus)
	var problem struct{ Detail string }
	switch {
	case err != nil:
		return report, err
	case status == http.StatusOK:
		err = json.Unmarshal(body, &report)
		return report, err
	case json.Unmarshal(body, &problem) == nil && problem.Detail != "":
		return report, &EraseError{problem.Detail, status == http.StatusServiceUnavailable}
	}
	return report, fmt.Errorf("node %s answers %d to %s", m.ID, status, erasure.NodePath)
}
