package server

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/program"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/registry"
)

// findEarlierCluster implements controller.Options.EarlierCluster. A cluster leaves two kinds of traces in Consul:
//
//   - keys beside its placement, above all the nodes' high-water marks. No program writes one before there is a placement.
//   - the cluster's ID in the registrations of its gateways. Running gateways register again if Consul has lost its data, too.
//
// A trace that the node's token may not read counts as missing.
func (n *node) findEarlierCluster(ctx context.Context) (trace string, _ error) {
	options := (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx)
	placementKey := membership.Key(n.Service)
	folder := path.Dir(placementKey) + "/"
	keys, _, err := n.Consul.Client.KV().Keys(folder, "/", options)
	if err != nil && !consulapi.IsDenied(err) {
		return "", fmt.Errorf("list %s in Consul: %w", folder, err)
	}
	// Consul's UI stores a folder as an empty key, and another node may just have written the placement.
	keys = slices.DeleteFunc(keys, func(key string) bool { return key == folder || key == placementKey })
	if len(keys) > 0 {
		return "Consul has " + keys[0], nil
	}

	gateways, _, err := n.Consul.Client.Health().Service(program.GatewayService(n.Service), "", false, options)
	if err != nil && !consulapi.IsDenied(err) {
		return "", fmt.Errorf("list the gateways in Consul: %w", err)
	}
	for _, g := range gateways {
		if g.Service == nil {
			continue
		}
		// The gateways of the services NAME and NAME-node register under the same name.
		if cluster := g.Service.Meta[registry.ClusterMeta]; cluster != "" && !placement.OfOtherService(cluster, n.Service) {
			return fmt.Sprintf("the gateway %s belongs to %s", g.Service.ID, cluster), nil
		}
	}
	return "", nil
}
