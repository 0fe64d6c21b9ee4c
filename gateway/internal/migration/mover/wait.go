package mover

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/internal/consulapi"
	"ringkv/gateway/internal/problem"
)

// This file says in a plan how long requests will wait, and whether an adoption can have a journal.

// heldLockTime is about how long the final pass takes to read and write one held lock.
const heldLockTime = time.Millisecond

// A waitEstimate is the part of a dry run's result that says how long requests will wait.
type waitEstimate struct {
	Wait float64 `json:"estimated_wait_seconds,omitempty"`
	// ComparesAll says why the final pass of a large folder has to compare all keys.
	ComparesAll string `json:"compares_all_keys,omitempty"`
}

// estimateWait follows the pass of a dry run. It records an obstacle if the move can't meet its Hold.
func (m *mover) estimateWait(res result) (estimate waitEstimate, _ error) {
	wait, stats := DrainTime+time.Duration(len(m.held))*heldLockTime, m.lastPass
	if m.untracked == nil || stats.isSmall() {
		return waitEstimate{Wait: wait.Seconds()}, nil
	}
	// The final pass also reads the keys that the new store doesn't have yet.
	wait += stats.compared + stats.compared*time.Duration(res.Copies)/time.Duration(max(stats.keys, 1))
	estimate = waitEstimate{Wait: wait.Seconds(), ComparesAll: m.untracked.cause}
	if stats.compared < m.Hold.Duration {
		return estimate, nil
	}
	return estimate, m.obstacle(refuse("requests would wait for about %v, which is longer than -hold %v, because all keys "+
		"have to be compared meanwhile: %s. Upgrade all gateways, or raise -hold", wait.Round(time.Second), m.Hold,
		m.untracked.cause))
}

// checkGatewaysKeepJournal returns an *untrackedError if a datacenter has a gateway that would write the folder without an
// entry in the journal. An empty name means the local datacenter.
func (m *mover) checkGatewaysKeepJournal(ctx context.Context, datacenter string) error {
	older, err := consulapi.RetryOverloaded(ctx, consulRetries,
		func(ctx context.Context) ([]string, error) { return m.OlderGateways(ctx, datacenter) })
	if len(older) == 0 && err != nil {
		return problem.NotReady("%v", err)
	} else if len(older) == 0 {
		return nil
	}
	name := problem.Quote(older[0], problem.ShortName)
	if datacenter != "" {
		name += " in " + problem.Quote(datacenter, problem.ShortName)
	}
	return &untrackedError{cause: fmt.Sprintf("the gateway %s is older than 0.12", name), isLasting: true}
}

// checkAllGatewaysKeepJournal also asks the other datacenters, whose gateways can write the folder with ?dc=. It leaves out
// those that don't answer.
func (m *mover) checkAllGatewaysKeepJournal(ctx context.Context) error {
	if err := m.checkGatewaysKeepJournal(ctx, ""); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	datacenters, _ := consulapi.GetAll[string](ctx, m.agent, url.URL{Path: "/v1/catalog/datacenters"})
	var checks errgroup.Group
	checks.SetLimit(datacentersAtOnce)
	for _, datacenter := range datacenters {
		checks.Go(func() error {
			if lost, ok := errors.AsType[*untrackedError](m.checkGatewaysKeepJournal(ctx, datacenter)); ok {
				return lost
			}
			return nil
		})
	}
	return checks.Wait()
}
