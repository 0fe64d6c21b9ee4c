package mover

import (
	"context"
	"net/url"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
)

// checkDatacenters rejects an adoption whose journal would miss writes. The gateways of other datacenters can write the
// folder with ?dc=, and no handshake with this cluster's nodes checks their version. It leaves out the datacenters that
// don't respond.
func (m *mover) checkDatacenters(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	datacenters, _ := consulapi.GetAll[string](ctx, m.agent, url.URL{Path: "/v1/catalog/datacenters"})
	var checks errgroup.Group
	checks.SetLimit(datacentersAtOnce)
	for _, datacenter := range datacenters {
		checks.Go(func() error {
			found, _ := consulapi.Call(ctx, m.agent,
				func(ctx context.Context) ([]string, error) { return m.GatewaysWithoutJournal(ctx, datacenter) })
			if len(found) == 0 {
				return nil
			}
			return refuse("the gateway %s in the datacenter %s runs 0.11 or earlier, so the move could lose its clients' "+
				"writes: upgrade that cluster through 0.12, or stop all its programs, upgrade and start them",
				httpapi.QuoteName(found[0], httpapi.ShortName), httpapi.QuoteName(datacenter, httpapi.ShortName))
		})
	}
	return checks.Wait()
}
