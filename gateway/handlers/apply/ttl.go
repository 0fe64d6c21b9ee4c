package apply

import (
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file has the member "ttl" of a change, which counts by the cluster's clock, and the renewal of leases.

// leaseLeadSeconds makes up for the time by which a key may expire late: one second of rounding, and one between the
// rounds in which nodes delete keys. So a lease is free within its TTL.
const leaseLeadSeconds = 2

// resolveTTLs gives each change that has a TTL its expiry time.
func (s *Server) resolveTTLs(changes []changeset.Change) (err error) {
	for i := range changes {
		c := &changes[i]
		if c.TTL == "" {
			continue
		} else if c.Expires != 0 {
			return About(c.Key, httpapi.BadRequest.WithDetail(`a value has "ttl" or "expires", and not both`))
		}
		if c.Expires, err = s.router.ExpiryAfter(c.TTL); err != nil {
			return About(c.Key, err)
		}
		if c.Type != nil && *c.Type == record.LeaseType {
			c.Expires -= leaseLeadSeconds
		}
	}
	return nil
}

// keepVersionOfRenewal makes a write keep the key's version if all that the request does is to give a lease a new TTL. It
// reports whether that is so. A request for several keys never does, since its response has one version for all.
func keepVersionOfRenewal(changes []changeset.Change, held map[string]record.Record, writes []record.Record) bool {
	if len(changes) != 1 || len(writes) != 1 || changes[0].TTL == "" {
		return false
	}
	next := &writes[0]
	now := held[next.Key]
	if !now.IsLease() || !next.IsLease() || !now.SameConsulValue(*next) {
		return false
	}
	next.Origin = now.Known()
	return true
}
