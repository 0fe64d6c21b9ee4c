package consulproxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"ringkv/hashring/protocol/record"
)

// This file delays the response to the destroy of a session until its keys are free, as they are in Consul's own store.

const destroyPath = sessionPath + "destroy/"

// FreeKeysWith has the proxy call free after Consul has destroyed a session, and before the client gets Consul's response.
// free must bound its own time, since a client that hangs up doesn't cancel it. Call FreeKeysWith before the proxy serves.
func (p *Proxy) FreeKeysWith(free func(ctx context.Context, session string)) { p.freeKeys = free }

// finishDestroy returns Consul's response to the request in. If that has destroyed a session, it first frees the keys.
func (p *Proxy) finishDestroy(in *http.Request, resp *http.Response) (*http.Response, error) {
	session, isDestroy := strings.CutPrefix(in.URL.Path, destroyPath)
	isDestroy = isDestroy && in.Method == http.MethodPut && len(session) == record.MaxSession
	if !isDestroy || resp.StatusCode != http.StatusOK || p.freeKeys == nil {
		return resp, nil
	}
	// Read the response now, which frees the connection to the agent.
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBuffered))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return nil, fmt.Errorf("read its response to the destroy of a session: %w", err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	p.freeKeys(context.WithoutCancel(in.Context()), session)
	return resp, nil
}
