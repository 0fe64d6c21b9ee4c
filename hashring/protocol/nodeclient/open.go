package nodeclient

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"ringkv/hashring/placement"
)

// Open asks node m to open a closed cluster. For at, see placement.Open.
func (c *Client) Open(ctx context.Context, m placement.Member, at time.Time) error {
	query := url.Values{"at": {at.UTC().Format(time.RFC3339Nano)}}
	status, body, err := c.send(ctx, m, http.MethodPost, "/open", query, nil, maxStatus)
	if err != nil || status == http.StatusOK {
		return err
	}
	var problem struct{ Detail string }
	_ = json.Unmarshal(body, &problem) // the status says enough
	return fmt.Errorf("node %s answers %d to /open: %s", m.ID, status, problem.Detail)
}
