package authz

import (
	"context"
	"strings"

	"ringkv/gateway/auth/consulacl"
	"ringkv/hashring/protocol/record"
)

// This file spares a client the checks of single keys where its rules cover a whole prefix. A list then costs what it costs
// a trusted client. Each page asks again, so a long response still ends when the token is revoked.

// ReadsAll reports whether the client may read every key that a list of prefix could show. It never waits for Consul, and
// false says nothing.
func (c Client) ReadsAll(prefix string) bool { return c.hasAll(Read, prefix) }

// hasAll is ReadsAll for any permission.
func (c Client) hasAll(p Permission, prefix string) bool {
	if c.readsOldValues {
		p = Write
	}
	// Only the lists of their own folder show the keys that have rules in ownkeys.go.
	return c.Unrestricted() ||
		(c.authenticated && !strings.HasPrefix(prefix, record.ReservedPrefix) && c.rights.Covers(p, prefix))
}

// whichUnder is which for names that all begin with prefix.
func (c Client) whichUnder(ctx context.Context, p Permission, prefix string, names []string) (consulacl.Verdicts, error) {
	mayHaveOwnKeys := strings.HasPrefix(record.ReservedPrefix, prefix) || strings.HasPrefix(prefix, record.ReservedPrefix)
	if !mayHaveOwnKeys && c.hasAll(p, prefix) {
		return nil, nil
	}
	return c.which(ctx, p, names)
}

// IsCovered reports whether no key can make an operation on the whole prefix fail.
func (p Prefix) IsCovered(ctx context.Context) bool {
	c := p.client
	if c.readsOldValues && !c.Unrestricted() {
		isBackup, _ := c.isBackup(ctx) // after an error, the checks of the keys report it
		c.readsOldValues = !isBackup
	}
	return c.hasAll(p.permission, p.name)
}

// commonPrefix returns the longest prefix of all of some sorted names.
func commonPrefix(sorted []string) string {
	if len(sorted) == 0 {
		return ""
	}
	first, last := sorted[0], sorted[len(sorted)-1]
	n := 0
	for n < min(len(first), len(last)) && first[n] == last[n] {
		n++
	}
	return first[:n]
}
