package consulkv

import (
	"fmt"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
)

// This file refuses requests for another namespace or admin partition of Consul Enterprise than the cluster's.
// ringkv has one set of keys, so such a request would read or overwrite the key of the same name in this one.

// checkScope checks the parameters and headers of a request, and the fields of its operations if it is a transaction.
func (s *server) checkScope(q *query, ops ...*consul.TxnOp) (err error) {
	check := func(source, name, asked, what, own string) {
		if err == nil && asked != "" && asked != own {
			err = badRequest(fmt.Sprintf("Invalid %s: %q - this ringkv cluster serves only the %s %q, not %.64q: "+
				"ask the cluster of that %[3]s", source, name, what, own, asked))
		}
	}
	own := s.router.Access.Scope()
	check("header", "X-Consul-Namespace", httpapi.HeaderConsulNamespace.In(q.header), "namespace", own.Namespace)
	check("query parameter", "ns", q.Get("ns"), "namespace", own.Namespace)
	check("header", "X-Consul-Partition", httpapi.HeaderConsulPartition.In(q.header), "partition", own.Partition)
	check("query parameter", "partition", q.Get("partition"), "partition", own.Partition)
	for _, op := range ops {
		check("field", "Namespace", op.KV.Namespace, "namespace", own.Namespace)
		check("field", "Partition", op.KV.Partition, "partition", own.Partition)
	}
	return err
}
