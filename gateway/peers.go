package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/program"
)

// This file asks all other gateways for what only each of them knows: its readers, and its load.

const (
	peerTimeout     = 2 * time.Second // timeout for collecting the responses of all other gateways
	maxPeerResponse = 8 << 20         // byte limit of one response; a reader takes 200 plus its key
)

// isPeer reports whether a request comes from an authenticated gateway, which authorizes its own client.
func (g *gateway) isPeer(r *http.Request) bool { return g.Callers != nil && g.Callers.Knows(r) }

// askPeers calls ask for each other gateway that is registered in Consul, or only for those that pass their check.
// It returns the answers, and a sorted list of the gateways that gave none, each with the reason. That list is never nil.
func askPeers[T any](ctx context.Context, g *gateway, passingOnly bool,
	ask func(context.Context, *api.AgentService) (T, error),
) (answers []T, silent []string) {
	silent = []string{}
	if g.Consul == nil {
		return nil, silent
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	all, _, err := g.Consul.Client.Health().Service(program.GatewayService(g.Service), "", passingOnly,
		new(api.QueryOptions).WithContext(ctx))
	if err != nil {
		return nil, []string{fmt.Sprintf("all others: Consul doesn't name them: %v", err)}
	}
	// Those that fail their check come last, so that they don't use up the others' time.
	slices.SortStableFunc(all, func(a, b *api.ServiceEntry) int { return cmp.Compare(rankOf(a), rankOf(b)) })
	var asking errgroup.Group
	asking.SetLimit(16)
	var mu sync.Mutex // guards answers and silent
	for _, e := range all {
		id := cmp.Or(e.Service.Meta["node_id"], e.Service.ID)
		if id == g.id {
			continue
		}
		asking.Go(func() error {
			answer, err := ask(ctx, e.Service)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, fmt.Sprintf("%s: %v", id, err))
			} else {
				answers = append(answers, answer)
			}
			return nil
		})
	}
	_ = asking.Wait() // failures are in silent
	slices.Sort(silent)
	return answers, silent
}

func rankOf(e *api.ServiceEntry) int {
	if e.Checks.AggregatedStatus() == api.HealthPassing {
		return 0
	}
	return 1
}

var errPeerTooOld = errors.New("it is too old for this request: upgrade it")

// getFromPeer decodes another gateway's response to a path with its query. It uses mutual TLS if both have a key.
func (g *gateway) getFromPeer(ctx context.Context, peer *api.AgentService, target string, into any) error {
	addr := net.JoinHostPort(peer.Address, strconv.Itoa(peer.Port))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+target, nil)
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return g.DialKey(ctx, addr, peer.Meta["key"])
		}}}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body := json.NewDecoder(io.LimitReader(resp.Body, maxPeerResponse))
	if resp.StatusCode == http.StatusOK {
		if err := body.Decode(into); err != nil {
			return fmt.Errorf("its response can't be read: %w", err)
		}
		return nil
	}
	var problem struct{ Error, Detail string }
	if _ = body.Decode(&problem); problem.Error == "not_found" { // without a problem, the status has to do
		return errPeerTooOld
	}
	return fmt.Errorf("it answers %s: %s", resp.Status, problem.Detail)
}
