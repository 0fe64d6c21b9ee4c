package status

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/gateway/program"
	"ringkv/hashring/registry"
)

// gatewaysTTL is how long the list of gateways is reused. It is longer than resultTTL, since a fleet has thousands.
const gatewaysTTL = 5 * time.Second

// findGateways returns nil if Consul lists no gateway, or doesn't respond.
func (o *overview) findGateways(ctx context.Context) *diagnosis.Gateways {
	if o.Consul == nil {
		return nil
	}
	return o.gateways.Get(ctx, struct{}{}, func(ctx context.Context, _ *diagnosis.Gateways) *diagnosis.Gateways {
		ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
		defer cancel()
		all, _, err := o.Consul.Client.Health().Service(program.GatewayService(o.Service), "", false,
			(&api.QueryOptions{AllowStale: true}).WithContext(ctx))
		if err != nil || len(all) == 0 {
			return nil // CheckConsul reports an outage
		}
		return sumUpGateways(all, o.ID)
	})
}

// sumUpGateways goes by addresses, since a gateway may leave stale registrations behind, and restart under another ID. The
// gateway self responds, so it is up whatever Consul has seen so far.
func sumUpGateways(all []*api.ServiceEntry, self string) *diagnosis.Gateways {
	up, down := map[string]diagnosis.Gateway{}, map[string]diagnosis.Gateway{}
	for _, e := range all {
		if e.Service == nil || registry.WasStopped(e) {
			continue
		}
		g := diagnosis.Gateway{ID: cmp.Or(e.Service.Meta["node_id"], e.Service.ID),
			Address: net.JoinHostPort(e.Service.Address, strconv.Itoa(e.Service.Port))}
		if registry.Passes(e) || g.ID == self {
			up[g.Address] = g
		} else {
			down[g.Address] = g
		}
	}
	for address := range up {
		delete(down, address)
	}
	return diagnosis.SumUpGateways(slices.Collect(maps.Values(up)), slices.Collect(maps.Values(down)))
}
