package diagnosis

import "slices"

// addOpenToProxies names the programs that would let the clients of a local reverse proxy bypass Consul's ACLs. That
// doesn't change the Level, which is about copies of keys.
func (f *Facts) addOpenToProxies(s *Status) {
	who := slices.Sorted(slices.Values(f.NodesOpenToProxies))
	if f.GatewayOpenToProxies {
		who = slices.Insert(who, 0, "this gateway")
	}
	if len(who) == 0 {
		return
	}
	s.Todo = append(s.Todo, Todo{
		Trouble: "Consul has ACLs, but loopback needs no token at " + names(who) +
			", so a proxy on such a machine can open all keys to its clients",
		Do: "give all clients tokens, and set -trust auto (RINGKV_TRUST=auto). " +
			"Or, if every proxy there adds X-Forwarded-For, or there is none, confirm that with -trust-loopback=true " +
			"(RINGKV_TRUST_LOOPBACK=true)",
	})
}
