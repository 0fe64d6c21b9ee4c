// Package nodeclient is the HTTP client for the routes of a node that other nodes and gateways
// call. It is not for reads and writes of keys, which go by package wire.
//
//	GET /move       the node's progress in a rebalance
//	GET /placement  the placement that it has stored
//	GET /members    the nodes that it knows, and which of them answer it
//	GET /status     its status
//	GET /past/      the history of keys; a POST if their names are long
//	GET /usage      the sizes of folders
//	GET /locks      the keys that sessions hold
//	POST /erase-values  erases the old values of a key
//
// Start reading at Client.send, which all requests go through.
package nodeclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/usage"
)

const (
	timeout         = time.Second // timeout for one node's response in AskAll
	atOnce          = 16          // concurrent requests in AskAll
	maxIdleConns    = 4           // idle connections kept to each node
	idleConnTimeout = 5 * time.Second
	maxHeaders      = 16 << 10 // bytes of the headers of a response
	maxMove         = 4 << 10  // bytes of a response to /move
	maxStatus       = 64 << 10 // bytes of a response to /status
	maxLocksSize    = 1 << 20  // bytes of a response to /locks
	maxRoster       = 4 << 20  // bytes of a response to /members
	maxUsage        = 32 << 20 // bytes: 4 MiB of names, which JSON may escape
)

// ClustersHeader marks the requests of nodes and gateways, which the access log leaves out.
const ClustersHeader = "Ringkv-Knows-Clusters"

// A Client asks nodes over HTTP. It uses no proxy and follows no redirect. It keeps connections for
// a while: the page asks every two seconds, and questions about the past come in crowds.
type Client struct {
	http    *http.Client
	cluster *func() string // may be nil; a pointer, so that Clients stay comparable
}

// New returns a Client that connects by dial. This may speak TLS, which HTTP needn't know.
func New(dial func(ctx context.Context, addr string) (net.Conn, error)) *Client {
	return &Client{http: &http.Client{
		Transport: &http.Transport{
			IdleConnTimeout: idleConnTimeout, MaxIdleConnsPerHost: maxIdleConns,
			DisableCompression: true, MaxResponseHeaderBytes: maxHeaders,
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return dial(ctx, addr)
			},
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// OfCluster returns a Client that names the caller's cluster, so that a node of another one tells it
// nothing about keys. cluster returns the ID, or "" while there is none.
func (c *Client) OfCluster(cluster func() string) *Client { return &Client{c.http, &cluster} }

// Progress asks node m how far it has come with the placement.
func (c *Client) Progress(
	ctx context.Context, m placement.Member,
) (p placement.Progress, err error) {
	err = c.decode(ctx, m, "/move", nil, maxMove, &p)
	return p, err
}

// Roster asks node m what it knows of all nodes.
func (c *Client) Roster(ctx context.Context, m placement.Member) (r membership.Roster, err error) {
	err = c.decode(ctx, m, "/members", nil, maxRoster, &r)
	return r, err
}

// Status decodes into v what node m says of itself.
func (c *Client) Status(ctx context.Context, m placement.Member, v any) error {
	return c.decode(ctx, m, "/status", nil, maxStatus, v)
}

// Shortage asks node m whether its history lacks room, and which key fills it.
func (c *Client) Shortage(ctx context.Context, m placement.Member) (s asof.Shortage, err error) {
	err = c.decode(ctx, m, asof.ShortagePath, nil, maxStatus, &s)
	return s, err
}

// Capacity asks node m how much history it can keep, and how much of it reads as of since need. since may be zero.
func (c *Client) Capacity(ctx context.Context, m placement.Member, since time.Time) (capacity asof.Capacity, err error) {
	query := url.Values{}
	if !since.IsZero() {
		query.Set("since", since.UTC().Format(time.RFC3339Nano))
	}
	err = c.decode(ctx, m, asof.CapacityPath, query, maxStatus, &capacity)
	return capacity, err
}

// Usage asks node m how many keys and bytes a range of keys has.
func (c *Client) Usage(
	ctx context.Context, m placement.Member, q usage.Query,
) (*usage.Answer, error) {
	a := new(usage.Answer)
	return a, c.decode(ctx, m, usage.Path, q.Parameters(), maxUsage, a)
}

// MaxLocks bounds the sessions that Locks is asked about, and the keys that it returns.
const MaxLocks = 100

// Locks asks node m which of its keys with a prefix are held, and returns the session of each key. If there are
// sessions, only these count.
func (c *Client) Locks(ctx context.Context, m placement.Member, prefix string, sessions []string) (
	holders map[string]string, err error,
) {
	query := url.Values{"prefix": {prefix}, "sessions": {strings.Join(sessions, ",")}}
	err = c.decode(ctx, m, "/locks", query, maxLocksSize, &holders)
	return holders, err
}

func (c *Client) decode(ctx context.Context, m placement.Member, path string, query url.Values,
	limit int64, v any) error {
	body, err := c.getOK(ctx, m, path, query, limit)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, v)
}

// getOK is get for which every status but 200 is an error.
func (c *Client) getOK(ctx context.Context, m placement.Member, path string, query url.Values,
	limit int64) ([]byte, error) {
	status, body, err := c.get(ctx, m, path, query, limit)
	if err != nil {
		return nil, err
	}
	return body, checkOK(m, path, status, body)
}

// checkOK returns an error for every status but 200.
func checkOK(m placement.Member, path string, status int, body []byte) error {
	switch {
	case status == http.StatusServiceUnavailable && problemOf(body) == "overloaded":
		return fmt.Errorf("node %s refuses %s: %w", m.ID, path, limits.ErrOverloaded)
	case status != http.StatusOK:
		return fmt.Errorf("node %s answers %d to %s", m.ID, status, path)
	}
	return nil
}

// Remembered asks node m the placement that it has stored. It returns nil only if that very node says
// that it remembers none: where all nodes say so, the cluster begins empty.
func (c *Client) Remembered(ctx context.Context, m placement.Member) (*placement.Document, error) {
	status, body, err := c.get(ctx, m, "/placement", nil, placement.MaxBytes)
	if err != nil {
		return nil, err
	}
	if status == http.StatusOK {
		return placement.Parse(body)
	}
	if status == http.StatusNotFound && problemOf(body) == "not_found" {
		return nil, nil
	}
	return nil, fmt.Errorf("node %s answers %d to /placement", m.ID, status)
}

// problemOf returns the name of the error in the body of an answer, empty if there is none.
func problemOf(body []byte) string {
	var problem struct{ Error string }
	if json.Unmarshal(body, &problem) != nil {
		return ""
	}
	return problem.Error
}

// get asks the node m for path. Another node at its address, or the same on another disk, refuses.
func (c *Client) get(
	ctx context.Context, m placement.Member, path string, more url.Values, limit int64,
) (status int, body []byte, err error) {
	return c.send(ctx, m, http.MethodGet, path, more, nil, limit)
}

// send is get for any method, and a body that may be nil.
func (c *Client) send(
	ctx context.Context, m placement.Member, method, path string, more url.Values, sent []byte, limit int64,
) (status int, body []byte, err error) {
	query := url.Values{"node": {m.ID}, "disk": {m.Disk}}
	maps.Copy(query, more)
	target := url.URL{Scheme: "http", Host: m.Addr, Path: path, RawQuery: query.Encode()}
	req, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(sent))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set(ClustersHeader, "yes")
	if c.cluster != nil {
		req.Header.Set(membership.ClusterHeader, (*c.cluster)())
	}
	defer reqtrace.Waited(ctx, reqtrace.Node(m.ID), time.Now())
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	if resp.ContentLength >= 0 && resp.ContentLength <= limit { // saves the copies of a growing buffer
		body = make([]byte, resp.ContentLength)
		_, err = io.ReadFull(resp.Body, body)
		return resp.StatusCode, body, err
	}
	body, err = io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err == nil && int64(len(body)) > limit {
		err = fmt.Errorf("node %s answers more than %d bytes to %s", m.ID, limit, path)
	}
	return resp.StatusCode, body, err
}

// AskAll asks several nodes at once, each for a second at most. The answers are by the nodes' ids;
// those that failed are missing.
func AskAll[T any](
	ctx context.Context, nodes []placement.Member,
	request func(context.Context, placement.Member) (T, error),
) map[string]T {
	var mu sync.Mutex // guards answers
	answers := make(map[string]T, len(nodes))
	var asking errgroup.Group
	asking.SetLimit(atOnce)
	for _, m := range nodes {
		asking.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			if answer, err := request(ctx, m); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[m.ID] = answer
			}
			return nil
		})
	}
	_ = asking.Wait() // a node that failed has no answer
	return answers
}
