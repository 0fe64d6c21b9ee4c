package consulacl

import "cmp"

// A Scope is the namespace and the admin partition of Consul Enterprise whose ACL rules apply to a cluster's keys.
// ringkv has no namespaces of its own, so a cluster serves exactly one.
type Scope struct{ Namespace, Partition string }

// Scope implements Consul. It returns the Scope that CONSUL_NAMESPACE and CONSUL_PARTITION name.
func (a agent) Scope() Scope {
	return Scope{cmp.Or(a.config.Namespace, defaultScope.Namespace), cmp.Or(a.config.Partition, defaultScope.Partition)}
}

var defaultScope = Scope{"default", "default"}

// Scope returns the cluster's Scope. A nil Control has the default namespace and partition.
func (ac *Control) Scope() Scope {
	if ac != nil && ac.Consul != nil {
		return ac.Consul.Scope()
	}
	return defaultScope
}
