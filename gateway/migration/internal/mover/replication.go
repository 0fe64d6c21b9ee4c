package mover

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/handlers/consulapi"
)

// This file finds consul-replicate, which copies a prefix from one datacenter's Consul to another's. If it talks to a
// Consul agent, it misses all writes after an adoption, and takes the deletion of the old copies for a real one.

const (
	// replicationStatuses is consul-replicate's default status_dir. It has a key for each replicated prefix, in the
	// datacenter that gets the copy.
	replicationStatuses = "service/consul-replicate/statuses/"
	// replicationTimeout bounds how long unreachable datacenters delay a plan.
	replicationTimeout = 5 * time.Second
	// datacentersAtOnce bounds the connections to the agent that the search takes.
	datacentersAtOnce = 16
)

// A replicationStatus is the value of a key in replicationStatuses. It doesn't name the source's datacenter.
type replicationStatus struct{ Source, Destination string }

// concerns reports whether the replication reads or writes keys of folder. Its prefixes needn't end with a slash.
func (s replicationStatus) concerns(folder string) bool {
	overlaps := func(prefix string) bool {
		return prefix != "" && (strings.HasPrefix(prefix, folder) || strings.HasPrefix(folder, prefix))
	}
	return overlaps(s.Source) || overlaps(s.Destination)
}

// findReplication returns the datacenters in which consul-replicate has a status for keys of the move's folder. It
// leaves out the datacenters that don't answer, and the statuses that the operator can't read. So an empty result
// proves nothing, and the advice after every adoption names replication.
func (m *mover) findReplication(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	datacenters, err := consulapi.GetAll[string](ctx, m.agent, url.URL{Path: "/v1/catalog/datacenters"})
	if err != nil {
		return nil
	}
	found := make([]string, len(datacenters))
	var searches errgroup.Group
	searches.SetLimit(datacentersAtOnce)
	for i, datacenter := range datacenters {
		searches.Go(func() error {
			if m.hasReplicationStatus(ctx, datacenter) {
				found[i] = datacenter
			}
			return nil
		})
	}
	_ = searches.Wait() // no search returns an error
	slices.Sort(found)
	return slices.DeleteFunc(found, func(datacenter string) bool { return datacenter == "" })
}

func (m *mover) hasReplicationStatus(ctx context.Context, datacenter string) bool {
	list, err := m.agent.List(ctx, replicationStatuses, url.Values{"recurse": {""}, "stale": {""}, "dc": {datacenter}})
	if err != nil {
		return false
	}
	defer list.Close()
	for {
		var pair consul.KVPair
		if more, err := list.Next(&pair); !more || err != nil {
			return false
		}
		var status replicationStatus
		if json.Unmarshal(pair.Value, &status) == nil && status.concerns(m.Folder) {
			return true
		}
	}
}
