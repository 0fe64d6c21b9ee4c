package nodeclient

import (
	"context"
	"net/http"
	"time"

	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
)

const (
	pastPath = "/past/"
	maxPast  = 88 << 20 // bytes: the largest -max-value is 64 MiB, and a page may have other lines
	// drainTime is how long a response may still arrive after its caller has given up.
	drainTime = time.Second
)

// Past asks node m what keys were. It returns at once when ctx is done.
//
// That happens to the slowest node whenever a hedged query has its quorum. Cancelling a request closes its connection, and a
// new one takes a TLS handshake. So a query that names its keys, and is thus short, goes on for up to drainTime.
func (c *Client) Past(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
	if isShort := q.Key != "" || q.HasKeys(); !isShort || ctx.Err() != nil {
		return c.past(ctx, m, q)
	}
	defer reqtrace.Waited(ctx, reqtrace.Node(m.ID), time.Now())
	request, cancel := context.WithCancel(context.WithoutCancel(ctx))
	type result struct {
		answer *asof.Answer
		err    error
	}
	done := make(chan result, 1)
	go func() {
		defer cancel()
		answer, err := c.past(request, m, q)
		done <- result{answer, err}
	}()
	select {
	case r := <-done:
		return r.answer, r.err
	case <-ctx.Done():
		time.AfterFunc(drainTime, cancel)
		return nil, ctx.Err()
	}
}

func (c *Client) past(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
	parameters, names := q.Request()
	method := http.MethodGet
	if names != nil {
		method = http.MethodPost
	}
	status, body, err := c.send(ctx, m, method, pastPath, parameters, names, maxPast)
	if err != nil {
		return nil, err
	}
	if err := checkOK(m, pastPath, status, body); err != nil {
		return nil, err
	}
	return asof.ParseAnswer(body)
}
